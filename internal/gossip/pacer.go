package gossip

import (
	"time"

	"github.com/hashicorp/memberlist"

	"saru/internal/task"
)

const (
	// idlePingIntervals is the time between pings while the cluster is idle, in units of
	// Config.Interval.
	idlePingIntervals = 10
	// fastPingsAfterFailure is how many pings follow a failed one at the full rate. They carry
	// the suspicion, and the suspect's denial.
	fastPingsAfterFailure = 10
)

// A pingPacer slows memberlist's pings while they would bring no news. memberlist cannot
// change their interval, which also sets the time to detect a failure. But one goroutine sends
// all pings and calls the PingDelegate (probeNode in memberlist's state.go), so the pingPacer
// pauses that goroutine.
type pingPacer struct {
	idlePause time.Duration
	// isIdle reports whether pings may pause. Call recheck when its result may have become
	// false.
	isIdle  func() bool
	ended   <-chan struct{}
	changed chan struct{}
	// fastPingsLeft counts the pings that are still due at the full rate. Only the pinging
	// goroutine uses it.
	fastPingsLeft int
}

func newPingPacer(interval time.Duration, isIdle func() bool, ended <-chan struct{}) *pingPacer {
	return &pingPacer{idlePause: idlePingIntervals * interval, isIdle: isIdle, ended: ended, changed: make(chan struct{}, 1)}
}

// attach installs p in the configuration of a memberlist.
func (p *pingPacer) attach(c *memberlist.Config) {
	c.Ping = p
	// memberlist calls this function whenever a UDP ping has failed.
	c.DisableTcpPingsForNode = func(string) bool {
		p.fastPingsLeft = fastPingsAfterFailure
		return false
	}
}

// recheck ends the current pause, unless the cluster is still idle. It never blocks.
func (p *pingPacer) recheck() {
	task.Wake(p.changed)
}

// AckPayload implements memberlist.PingDelegate.
func (p *pingPacer) AckPayload() []byte { return nil }

// NotifyPingComplete pauses after an answered ping.
func (p *pingPacer) NotifyPingComplete(*memberlist.Node, time.Duration, []byte) {
	if p.fastPingsLeft > 0 {
		p.fastPingsLeft--
		return
	}
	for over := time.After(task.UntilRound(p.idlePause)); p.isIdle(); {
		select {
		case <-p.changed:
		case <-over:
			return
		case <-p.ended:
			return
		}
	}
}

// SetPunctual sets the number of other members whose heartbeats arrive on time. Pings are rare
// while all members are punctual. SetPunctual never blocks.
func (g *Node) SetPunctual(members int) {
	g.punctualPeers.Store(int64(members))
	g.pacer.recheck()
}

// isIdle reports whether heartbeats show that all members are alive, and pings have no new
// metadata to carry.
func (g *Node) isIdle() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return len(g.peers) > 0 && int(g.punctualPeers.Load()) == len(g.peers) && !g.announcing
}
