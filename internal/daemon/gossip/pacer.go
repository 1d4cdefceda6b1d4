package gossip

import (
	"time"

	"github.com/hashicorp/memberlist"

	"saru/internal/base/task"
)

const (
	// idlePingIntervalFactor is the time between pings while the cluster is idle, in units of
	// Config.PingInterval.
	idlePingIntervalFactor = 10
	// fastPingsAfterFailure is how many pings are sent at the full rate after one has failed.
	// memberlist uses them to spread the suspicion that a member is dead, and that member's
	// denial.
	fastPingsAfterFailure = 10
)

// A pingPacer slows memberlist's pings while heartbeats show that all members are alive. A
// running memberlist cannot change its ping interval, which also sets the time to detect a
// failure. But one goroutine sends all pings and calls the PingDelegate (probeNode in
// memberlist's state.go), so the pingPacer pauses that goroutine.
type pingPacer struct {
	idlePause time.Duration
	// isIdle reports whether pings may pause. Call recheckIdle when its result may have become false.
	isIdle func() bool
	// recordPing gets the result of each UDP ping.
	recordPing       func(member string, isAnswered bool)
	shutdown         <-chan struct{}
	recheckRequested chan struct{}
	// fastPingsLeft counts the pings that are still due at the full rate. Only the pinging
	// goroutine uses it.
	fastPingsLeft int
}

func newPingPacer(interval time.Duration, isIdle func() bool, recordPing func(member string, isAnswered bool), ended <-chan struct{}) *pingPacer {
	return &pingPacer{idlePause: idlePingIntervalFactor * interval, isIdle: isIdle, recordPing: recordPing, shutdown: ended, recheckRequested: make(chan struct{}, 1)}
}

// installIn installs p in the configuration of a memberlist.
func (p *pingPacer) installIn(c *memberlist.Config) {
	c.Ping = p
	// memberlist calls this function whenever a UDP ping has failed.
	c.DisableTcpPingsForNode = func(member string) bool {
		p.recordPing(member, false)
		p.fastPingsLeft = fastPingsAfterFailure
		return false
	}
}

// recheckIdle ends the current pause between pings, unless mayPausePings still returns true. It never
// blocks.
func (p *pingPacer) recheckIdle() {
	task.Wake(p.recheckRequested)
}

// AckPayload implements memberlist.PingDelegate.
func (p *pingPacer) AckPayload() []byte { return nil }

// NotifyPingComplete is called by memberlist after an answered ping. It blocks while the
// cluster is idle, at most for idlePause, and so delays the next ping.
func (p *pingPacer) NotifyPingComplete(member *memberlist.Node, _ time.Duration, _ []byte) {
	p.recordPing(member.Name, true)
	if p.fastPingsLeft > 0 {
		p.fastPingsLeft--
		return
	}
	for over := time.After(task.UntilNextPeriod(p.idlePause)); p.isIdle(); {
		select {
		case <-p.recheckRequested:
		case <-over:
			return
		case <-p.shutdown:
			return
		}
	}
}

// SetPunctualPeerCount sets the number of other members whose heartbeats arrive on time. Pings are rare
// while all members are punctual. SetPunctualPeerCount never blocks.
func (node *Node) SetPunctualPeerCount(members int) {
	node.punctualPeerCount.Store(int64(members))
	node.pacer.recheckIdle()
}

// recordPing updates a member's Peer.HasFailedPing.
func (node *Node) recordPing(name string, isAnswered bool) {
	node.mu.Lock()
	defer node.mu.Unlock()
	if p, isMember := node.peersByName[name]; isMember {
		p.HasFailedPing = !isAnswered
		node.peersByName[name] = p
	}
}

// mayPausePings reports whether heartbeats show that all members are alive, and pings have no new
// metadata to carry.
func (node *Node) mayPausePings() bool {
	node.mu.Lock()
	defer node.mu.Unlock()
	return len(node.peersByName) > 0 && int(node.punctualPeerCount.Load()) == len(node.peersByName) && !node.isAnnouncing
}
