package engine

import (
	"fmt"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"saru/conntable"
	"saru/internal/interdaemon/ownership"
	"saru/partition"
)

// Two directors that chose different real servers for one client converge on one choice, in
// both kernels.
func TestConflictingTemplatesConverge(t *testing.T) {
	for keep, within := range []time.Duration{20 * time.Second, 45 * time.Second, 80 * time.Second} {
		t.Run(fmt.Sprintf("%d deletions lost", keep), func(t *testing.T) { testConflictingTemplates(t, keep, within) })
	}
}

func testConflictingTemplates(t *testing.T, lostDeletions int, within time.Duration) {
	synctest.Test(t, func(t *testing.T) {
		a, b := startSyncedPair(t, 27)
		a.kernel.LoseDeletions = lostDeletions
		mine, other := template("10.1.0.9", realA), template("10.1.0.9", realB)
		a.capture(mine)
		time.Sleep(time.Second)
		b.capture(other)
		time.Sleep(within)
		for _, n := range []*node{a, b} {
			if e, ok := n.kernel.Entry(mine.Key); !ok || e.Dest != realB {
				t.Errorf("%s: the kernel has %+v, %v; want the later choice %v", n.nodeName, e, ok, realB)
			}
		}
		if st := a.Status().Templates; st.Conflicts != 1 || st.ConflictsSkipped != 0 {
			t.Errorf("%+v", st)
		}
	})
}

// However many clients went to another director during a cut, the kernel that they
// left has their new real servers soon.
func TestManyConflictingTemplatesConverge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, network := startTwoNodes(t, 28)
		const clients = 10_000
		client := func(i int) string { return netip.AddrFrom4([4]byte{10, 2, byte(i >> 8), byte(i)}).String() }
		network.SetCut(a.net, b.net, true)
		for _, n := range []*node{a, b} {
			for i := range clients {
				n.capture(template(client(i), map[*node]netip.AddrPort{a: realA, b: realB}[n]))
			}
			time.Sleep(time.Second)
		}
		network.SetCut(a.net, b.net, false)
		time.Sleep(20 * time.Second)
		old := 0
		for i := range clients {
			if e, _ := a.kernel.Entry(template(client(i), realB).Key); e.Dest != realB {
				old++
			}
		}
		if old > 0 {
			t.Errorf("%d of %d clients would go to the former server", old, clients)
		}
	})
}

// The audit's update of a template does not count as a later choice of real server.
func TestTemplateStateChangeKeepsItsOldVersion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := startSyncedPair(t, 27)
		mine := template("10.1.0.9", realA)
		mine.State = 0
		a.capture(mine)
		time.Sleep(time.Second)
		chosen := a.clock.Now()
		time.Sleep(10 * time.Second)
		// State 1 means assured.
		mine.State = 1
		// /proc shows the remaining time, and no timeout.
		mine.Timeout = 288 * time.Second
		// The kernel does not report this change.
		a.kernel.Serve(mine)
		time.Sleep(20 * time.Second)
		var r conntable.Record
		if !b.mirror.Lookup(mine.Key, &r) || r.State != 1 {
			t.Fatalf("the peer has %+v; want state 1", r)
		}
		if r.Version.Clock >= chosen {
			t.Errorf("the peer has version %d; want the choice's, before %d", r.Version.Clock, chosen)
		}
		if r.Timeout != 300*time.Second {
			t.Errorf("the peer has timeout %v; want the template's own, 5m0s", r.Timeout)
		}
		if e, _ := b.kernel.Entry(mine.Key); e.State != 1 {
			t.Errorf("the peer's kernel has %+v; want state 1", e)
		}
	})
}

// A pending replacement spares a template that a packet has just renewed.
func TestTemplateInUseIsNotDeleted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := startSyncedPair(t, 27)
		mine, other := template("10.1.0.9", realA), template("10.1.0.9", realB)
		a.capture(mine)
		time.Sleep(time.Second)
		b.capture(other)
		for a.Status().Templates.Conflicts == 0 {
			time.Sleep(10 * time.Millisecond)
		}
		a.capture(mine)
		time.Sleep(5 * time.Second)
		if e, ok := a.kernel.Entry(mine.Key); !ok || e.Dest != realA || a.kernel.Deleted != 0 {
			t.Errorf("the kernel has %+v, %v, after %d deletions; want what its packets chose last", e, ok, a.kernel.Deleted)
		}
	})
}

// A template that is served here is not deleted because of a peer's record.
func TestOwnersTemplateIsNotReplacedByPeers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, network := startTwoNodes(t, 27)
		mine, other := template("10.1.0.9", realA), template("10.1.0.9", realB)
		network.SetCut(a.net, b.net, true)
		a.capture(mine)
		time.Sleep(time.Second)
		b.capture(other)
		byClient := sharePlan
		byClient.Default.Sense = partition.SrcAddr
		defer a.simulateSaruWithPlan(t, byClient, true)()
		defer b.simulateSaruWithPlan(t, byClient, false)()
		time.Sleep(2 * ownership.SettleTime)
		network.SetCut(a.net, b.net, false)
		time.Sleep(30 * time.Second)
		for _, n := range []*node{a, b} {
			if e, ok := n.kernel.Entry(mine.Key); !ok || e.Dest != realA {
				t.Errorf("%s: the kernel has %+v, %v; want the choice of the director that serves it", n.nodeName, e, ok)
			}
		}
		if a.kernel.Deleted != 0 {
			t.Errorf("deleted %d times at the director that serves it", a.kernel.Deleted)
		}
	})
}
