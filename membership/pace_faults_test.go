package membership

import (
	"fmt"
	"math"
	"math/rand/v2"
	"testing"
	"time"
)

// pacedClusters are the kinds of cluster that shorten their lease.
var pacedClusters = map[string]faults{
	"three directors":     {adaptive: true, nodes: 3},
	"three, mode single":  {adaptive: true, nodes: 3, single: true},
	"two and a witness":   {adaptive: true, nodes: 2, majority: true, witnesses: 1},
	"two and a ping node": {adaptive: true, nodes: 2, pings: true, trustPing: true},
}

func eachPacedCluster(t *testing.T, test func(*testing.T, *world)) {
	for name, f := range pacedClusters {
		t.Run(name, func(t *testing.T) { test(t, calm(t, f.nodes, f)) })
	}
}

// biggest returns a director with the most buckets.
func (w *world) biggest() *simNode {
	most := w.nodes[0]
	for _, n := range w.nodes {
		if n.kernel.open.Len() > most.kernel.open.Len() {
			most = n
		}
	}
	return most
}

// wantSharesKept fails if a node other than but has had to close buckets.
func (w *world) wantSharesKept(t *testing.T, when string, but *simNode) {
	t.Helper()
	for _, n := range w.nodes {
		if s := n.core.stats; n != but && s.Fences+s.Mutes+s.LostGrants > 0 {
			t.Fatalf("%s: %s has closed buckets: %s\n%s", when, n.name, n.core.report.closeReason, w.latest(20))
		}
	}
}

func TestShortLeaseSpeedsUpFailover(t *testing.T) {
	eachPacedCluster(t, func(t *testing.T, w *world) {
		w.biggest().kill()
		w.settle(t, 110*time.Millisecond)
		left := w.all
		for _, n := range w.nodes {
			if n.up {
				left = left.Minus(n.kernel.accepts(w.now))
			}
		}
		if !left.Empty() {
			t.Fatalf("nobody has taken %s\n%s", left, w.latest(20))
		}
		w.settle(t, time.Second)
		w.wantSharesKept(t, "after a death", nil)
	})
}

// No history predicts the first stall. It may cost the late director its share, if the
// others had time to take over, and nobody else anything.
func TestFirstStallUnderShortLease(t *testing.T) {
	eachPacedCluster(t, func(t *testing.T, w *world) {
		late := w.biggest()
		var excused *simNode
		for _, ms := range []time.Duration{30, 65, 85, 110, 200} {
			if ms > 65 {
				excused = late
			}
			late.stalled = w.now + ms*time.Millisecond
			w.settle(t, 3*time.Second)
			w.wantSharesKept(t, fmt.Sprintf("after a stall of %d ms", ms), excused)
		}
	})
}

// What a fixed lease rides out must not close the shares under a short one.
func TestCommonOutageUnderShortLease(t *testing.T) {
	for name, outage := range map[string]func(*simNode, time.Duration){
		"all stall": func(n *simNode, d time.Duration) { n.stalled = n.w.now + d },
		"the switch stops": func(n *simNode, d time.Duration) {
			n.answers, n.w.lose = 0, func(_, _ *simNode, _ []byte) bool { return true }
			n.w.after(d, func() { n.answers, n.w.lose = 2, nil })
		},
	} {
		t.Run(name, func(t *testing.T) {
			eachPacedCluster(t, func(t *testing.T, w *world) {
				for _, n := range w.nodes {
					outage(n, simLease/3)
				}
				w.settle(t, simLease*2/3)
				w.settle(t, time.Second)
				w.wantSharesKept(t, name, nil)
			})
		})
	}
}

// A director may lengthen its lease with the grant of one voter. If that voter restarts,
// only the others can tell it for how long it must be silent (V3).
func TestRestartedVoterHearsOfTheLongLease(t *testing.T) {
	w := newWorld(7, 2, faults{adaptive: true, majority: true, witnesses: 1}, 0)
	long, voter := w.nodes[0], w.nodes[2]
	long.lease, long.interval, long.arm = 3*simLease/2, 3*simInterval/2, 3*simArm/2
	w.settle(t, 5*time.Second)
	if got := long.core.Snapshot(long.local()).Lease; got >= simLease {
		t.Fatalf("the lease stays at %v", got)
	}
	w.isolate(long, w.nodes[1], true)
	w.isolate(long, voter, true)
	voter.kill()
	voter.start()
	w.run(w.now + simLease)
	if got := voter.core.maxLeaseWait; got < LeaseWait(long.lease) {
		t.Errorf("the voter is silent for %v, and may have promised a lease of %v", got, long.lease)
	}
}

// Nodes that restart one after another must not forget the longest lease (V3).
func TestNewcomerHearsTheLongLease(t *testing.T) {
	w := newWorld(7, 4, faults{adaptive: true, majority: true}, 0)
	long := w.nodes[0]
	long.lease, long.interval, long.arm = 3*simLease/2, 3*simInterval/2, 3*simArm/2
	w.settle(t, 3*time.Second)
	for _, n := range w.nodes[1:] {
		n.kill()
		w.settle(t, time.Second)
		n.start()
		w.settle(t, 2*time.Second)
		if got := n.core.peer(long.id()).verifiedLease; got != long.lease {
			t.Errorf("%s knows of a lease of %v, want %v", n.name, got, long.lease)
		}
	}
}

// splitsAfterCuts cuts random ways between directors for a while, in the same manner for any
// f. It reports whether two of them accepted one bucket.
func splitsAfterCuts(seed uint64, f faults, lasts time.Duration) bool {
	w, r := newWorld(seed, 2+int(seed%4), f, 0), rand.New(rand.NewPCG(seed, 2))
	w.run(3 * time.Second)
	phases := time.Duration(1 + r.IntN(2))
	for range phases {
		side, ways := 1+r.IntN(1<<len(w.nodes)-2), r.Uint64()|r.Uint64()
		if r.IntN(2) == 0 {
			ways = math.MaxUint64
		}
		w.lose = func(from, to *simNode, _ []byte) bool {
			return side>>from.i&1 != side>>to.i&1 && ways>>(8*from.i+to.i)&1 == 1
		}
		w.run(w.now + lasts/phases)
	}
	w.lose = nil
	w.run(w.now + simLease)
	return len(w.bad) > 0
}

func TestNoMoreSplitsThanWithAFixedLease(t *testing.T) {
	first, n := seeds(t, 4)
	for _, lasts := range []time.Duration{120 * time.Millisecond, 240 * time.Millisecond, 480 * time.Millisecond} {
		count := func(f faults) (splits int) {
			for seed := first; seed < first+n; seed++ {
				if splitsAfterCuts(seed, f, lasts) {
					splits++
				}
			}
			return splits
		}
		fixed, auto := count(faults{pings: true}), count(faults{pings: true, adaptive: true})
		if auto > fixed {
			t.Errorf("cuts of %v: %d splits, and %d with a fixed lease", lasts, auto, fixed)
		}
		if many() {
			t.Logf("%d cuts of %v: %d splits with a fixed lease, %d with auto, %d with trusted ping nodes",
				n, lasts, fixed, auto, count(faults{pings: true, adaptive: true, trustPing: true}))
		}
	}
}
