package gossip

import (
	"time"

	"github.com/hashicorp/memberlist"

	"saru/internal/task"
)

const (
	// restIntervals is the time between pings at rest, in units of Config.Interval.
	restIntervals = 10
	// waryPings is how many pings follow a failed one at the full rate. They carry the
	// suspicion, and the suspect's denial.
	waryPings = 10
)

// A pacer slows memberlist's pings while they would bring no news. Their interval cannot
// change, and it also sets the time to detect a failure. But one goroutine sends all pings
// and calls the PingDelegate (probeNode in memberlist's state.go), so the pacer pauses there.
type pacer struct {
	rest    time.Duration
	calm    func() bool // call recheck when it may have become false
	ended   <-chan struct{}
	changed chan struct{}
	wary    int // pings left at the full rate; only the pinging goroutine uses it
}

func newPacer(interval time.Duration, calm func() bool, ended <-chan struct{}) *pacer {
	return &pacer{rest: restIntervals * interval, calm: calm, ended: ended, changed: make(chan struct{}, 1)}
}

// attach makes p pace the memberlist of c.
func (p *pacer) attach(c *memberlist.Config) {
	c.Ping = p
	c.DisableTcpPingsForNode = func(string) bool { // asked whenever a UDP ping has failed
		p.wary = waryPings
		return false
	}
}

// recheck ends the current pause, unless all is still calm. It never blocks.
func (p *pacer) recheck() {
	task.Wake(p.changed)
}

// AckPayload implements memberlist.PingDelegate.
func (p *pacer) AckPayload() []byte { return nil }

// NotifyPingComplete pauses after an answered ping.
func (p *pacer) NotifyPingComplete(*memberlist.Node, time.Duration, []byte) {
	if p.wary > 0 {
		p.wary--
		return
	}
	for over := time.After(task.UntilRound(p.rest)); p.calm(); {
		select {
		case <-p.changed:
		case <-over:
			return
		case <-p.ended:
			return
		}
	}
}

// SetPunctual sets the number of other members whose heartbeats arrive on time. Pings are
// rare while that is all of them. It never blocks.
func (g *Node) SetPunctual(members int) {
	g.punctual.Store(int64(members))
	g.pacer.recheck()
}

// calm reports whether heartbeats show all members alive, and pings have no metadata to carry.
func (g *Node) calm() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return len(g.peers) > 0 && int(g.punctual.Load()) == len(g.peers) && !g.announcing
}
