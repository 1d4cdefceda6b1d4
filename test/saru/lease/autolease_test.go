package main

import (
	"fmt"
	"syscall"
	"testing"
	"time"

	"saru/test/need"
)

// The leases of these tests are long enough for a busy machine.
var (
	longLease  = min(10*time.Second, 8*pace.lease)
	shortLease = longLease / 5
)

func newAutoLeaseLab(t *testing.T, directors int, share, timing string) *lab {
	l := newLab(t, directors, "")
	l.editConfig(fmt.Sprintf("lease = %q", pace.lease), fmt.Sprintf("lease = 'auto'\nmax_lease = '%v'\n%s", longLease, timing))
	l.editConfig("[share]", "[share]\n"+share)
	return l
}

// newestLease returns the lease of the last heartbeat that was sent by time t, and when it was
// sent.
func (c *capture) newestLease(t time.Time) (lease time.Duration, sent time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for b, at := range c.sentAt {
		if !at.After(t) && at.After(sent) {
			lease, sent = c.leases[b], at
		}
	}
	return lease, sent
}

// awaitLease waits until the director's heartbeats carry the given lease.
func (v *victim) awaitLease(want time.Duration) {
	v.Helper()
	v.awaitBuckets(fmt.Sprint("a lease of ", want), func(map[string]int) bool { got, _ := v.capture.newestLease(time.Now()); return got == want })
}

// A failure begins when it is called, and lasts until end is called.
type failure func(n *node) (end func())

func pauseDaemon(n *node) (end func()) {
	n.signal(syscall.SIGSTOP)
	return func() { n.signal(syscall.SIGCONT) }
}

func dropOutgoingFrames(n *node) (end func()) {
	n.exec("nft", "table netdev mute { chain out { type filter hook egress device eth0 priority 0; policy drop; }; }")
	return func() { n.exec("nft", "delete table netdev mute") }
}

// failUntilTakeover makes the director fail until others serve its share and its longest lease
// has ended. It asserts B1: the kernel accepts nothing after the lease of the newest
// heartbeat, which is all that the voters wait for. It returns the time until the takeover.
func (v *victim) failUntilTakeover(how failure) time.Duration {
	v.Helper()
	v.awaitServing()
	defer how(v.node)()
	at := time.Now()
	v.eventually("taken over", func() string {
		if v.ledger.Takeover(v.name, at).IsZero() || time.Since(at) < longLease {
			return "not yet"
		}
		return ""
	})
	var lease, age time.Duration
	for _, t := range v.ledger.ArrivedAt(v.name, at) {
		var sent time.Time
		lease, sent = v.capture.newestLease(t)
		if age = t.Sub(sent); age > lease+timerSlack {
			v.Fatalf("%s accepted a datagram %v after a heartbeat with a lease of %v", v.name, age, lease)
		}
	}
	took := v.ledger.Takeover(v.name, at).Sub(at)
	v.Logf("the last datagram came %v after a lease of %v began; taken over after %v", age, lease, took)
	return took
}

// One director fails while its lease becomes short, and another when it is short.
func TestAutoLeaseShortensFailover(t *testing.T) {
	need.Long(t)
	// A daemon that hangs reads no queue, whatever its lease.
	for backend, how := range map[string]failure{"nftables": pauseDaemon, "bpf": pauseDaemon, "nfqueue": dropOutgoingFrames} {
		t.Run(backend, func(t *testing.T) {
			l := newAutoLeaseLab(t, 4, fmt.Sprintf("backend = %q", backend), "")
			first, second := l.nodes[3].asVictim(), l.nodes[2].asVictim()
			l.start()
			stop := l.startTraffic()
			defer stop()
			first.awaitLease(shortLease)
			first.checkOutput("status --verbose", 0, fmt.Sprintf(`lease +%d ms`, shortLease.Milliseconds()))
			first.failUntilTakeover(how)
			// Without a restart it would remember its stall, and wait longer for others too.
			first.restartCleanly()
			first.awaitLease(shortLease)
			second.awaitLease(shortLease)
			if took := second.failUntilTakeover(how); took >= longLease*2/3 {
				t.Errorf("taken over after %v, as with the long lease", took)
			}
			l.awaitBuckets("all share again", l.sharedBy(4))
			stop()
			l.checkNoDuplicates()
		})
	}
}

// awaitServing waits until the director has accepted datagrams, and every flow has shown its
// owner.
func (v *victim) awaitServing() {
	v.Helper()
	since := time.Now()
	v.awaitBuckets(v.name+" accepts", func(map[string]int) bool {
		return len(v.ledger.ArrivedAt(v.name, since)) > clientPorts/2 && v.ledger.Between(since, time.Now()).Sent > clientPorts
	})
}

// The commonest installation: an owner, a standby and a router.
func TestAutoLeaseShortensFailoverOfTwoDirectors(t *testing.T) {
	need.Long(t)
	l := newAutoLeaseLab(t, 2, "mode = 'single'\nprefer = ['d1']", "trust_ping = true")
	l.editConfig("[cluster]", "[cluster]\nping = ['10.9.0.1']")
	v := l.nodes[0].asVictim()
	for _, n := range l.nodes {
		n.start()
	}
	stop := l.startTraffic()
	defer stop()
	v.awaitLease(shortLease)
	if took := v.failUntilTakeover(pauseDaemon); took >= longLease*2/3 {
		t.Errorf("taken over after %v, as with the long lease", took)
	}
	v.awaitServing()
	stop()
	l.checkNoDuplicates()
}
