package lease

import (
	"fmt"
	"syscall"
	"testing"
	"time"

	"saru/test/lib/need"
	"saru/test/lib/sarulab"
)

// The leases of these tests are long enough for a busy machine.
var (
	longLease  = min(10*time.Second, 8*sarulab.Pace.Lease)
	shortLease = longLease / 5
)

func newAutoLeaseLab(t *testing.T, directors int, share, timing string) *sarulab.Lab {
	need.Frozen(t)
	l := sarulab.New(t, directors, "")
	l.EditConfig(fmt.Sprintf("lease = %q", sarulab.Pace.Lease), fmt.Sprintf("lease = 'auto'\nmax_lease = '%v'\n%s", longLease, timing))
	l.EditConfig("[share]", "[share]\n"+share)
	return l
}

// newestLease returns the lease of the last heartbeat that was sent by time t, and when it was
// sent.
func newestLease(c *sarulab.Capture, t time.Time) (lease time.Duration, sent time.Time) {
	c.CatchUp()
	c.Mu.Lock()
	defer c.Mu.Unlock()
	for b, at := range c.SentAt {
		if !at.After(t) && at.After(sent) {
			lease, sent = c.Leases[b], at
		}
	}
	return lease, sent
}

// awaitLease waits until the director's heartbeats carry the given lease.
func awaitLease(v *sarulab.Victim, want time.Duration) {
	v.Helper()
	v.AwaitBuckets(fmt.Sprint("a lease of ", want), func(map[string]int) bool { got, _ := newestLease(v.Capture, time.Now()); return got == want })
}

// A failure begins when it is called, and lasts until end is called.
type failure func(n *sarulab.Node) (end func())

func pauseDaemon(n *sarulab.Node) (end func()) {
	n.Signal(syscall.SIGSTOP)
	return func() { n.Signal(syscall.SIGCONT) }
}

func dropOutgoingFrames(n *sarulab.Node) (end func()) {
	n.Exec("nft", "table netdev mute { chain out { type filter hook egress device eth0 priority 0; policy drop; }; }")
	return func() { n.Exec("nft", "delete table netdev mute") }
}

// failUntilTakeover makes the director fail until others serve its share and its longest lease
// has ended. It asserts B1: the kernel accepts nothing after the lease of the newest
// heartbeat, which is all that the voters wait for. It returns the time until the takeover.
func failUntilTakeover(v *sarulab.Victim, how failure) time.Duration {
	v.Helper()
	awaitServing(v)
	defer how(v.Node)()
	at := time.Now()
	v.Eventually("taken over", func() string {
		if v.Ledger.Takeover(v.Name, at).IsZero() || time.Since(at) < longLease {
			return "not yet"
		}
		return ""
	})
	var lease, age time.Duration
	for _, t := range v.Ledger.ArrivedAt(v.Name, at) {
		var sent time.Time
		lease, sent = newestLease(v.Capture, t)
		if age = t.Sub(sent); age > lease+sarulab.TimerSlack {
			v.Fatalf("%s accepted a datagram %v after a heartbeat with a lease of %v", v.Name, age, lease)
		}
	}
	took := v.Ledger.Takeover(v.Name, at).Sub(at)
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
			first, second := l.Nodes[3].AsVictim(), l.Nodes[2].AsVictim()
			l.Start()
			stop := l.StartTraffic()
			defer stop()
			awaitLease(first, shortLease)
			first.CheckOutput("status --verbose", 0, fmt.Sprintf(`lease +%d ms`, shortLease.Milliseconds()))
			failUntilTakeover(first, how)
			// Without a restart it would remember its stall, and wait longer for others too.
			first.RestartCleanly()
			awaitLease(first, shortLease)
			awaitLease(second, shortLease)
			if took := failUntilTakeover(second, how); took >= longLease*2/3 {
				t.Errorf("taken over after %v, as with the long lease", took)
			}
			l.AwaitBuckets("all share again", l.SharedBy(4))
			stop()
			l.CheckNoDuplicates()
		})
	}
}

// awaitServing waits until the director has accepted datagrams, and every flow has shown its
// owner.
func awaitServing(v *sarulab.Victim) {
	v.Helper()
	since := time.Now()
	v.AwaitBuckets(v.Name+" accepts", func(map[string]int) bool {
		return len(v.Ledger.ArrivedAt(v.Name, since)) > sarulab.ClientPorts/2 && v.Ledger.Between(since, time.Now()).Sent > sarulab.ClientPorts
	})
}

// The commonest installation: an owner, a standby and a router.
func TestAutoLeaseShortensFailoverOfTwoDirectors(t *testing.T) {
	need.Long(t)
	l := newAutoLeaseLab(t, 2, "mode = 'single'\nprefer = ['d1']", "trust_ping = true")
	l.EditConfig("[cluster]", "[cluster]\nping = ['10.9.0.1']")
	v := l.Nodes[0].AsVictim()
	for _, n := range l.Nodes {
		n.Start()
	}
	stop := l.StartTraffic()
	defer stop()
	awaitLease(v, shortLease)
	if took := failUntilTakeover(v, pauseDaemon); took >= longLease*2/3 {
		t.Errorf("taken over after %v, as with the long lease", took)
	}
	awaitServing(v)
	stop()
	l.CheckNoDuplicates()
}
