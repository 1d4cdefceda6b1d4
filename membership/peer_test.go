package membership

import (
	"testing"
	"time"
)

// A newcomer with another share configuration stays out, and does not block a
// takeover.
func TestNewcomerWithOtherShareConfigDoesNotJoin(t *testing.T) {
	w := settledWorld(t, 3, faults{})
	w.nodes[0].kill()
	w.settle(t, 2*time.Second)
	w.nodes[0].start()
	w.nodes[0].core.cfg.Shape++
	w.settle(t, 3*time.Second)
	w.wantBucketCounts(t, "a newcomer of another shape", 0, 8, 8)
	if s := w.nodes[0].core.Snapshot(w.nodes[0].localTime()); s.State != Joining || s.Why == "" {
		t.Errorf("it is %v because %q", s.State, s.Why)
	}
	w.nodes[1].kill()
	w.settle(t, 2*time.Second)
	w.wantBucketCounts(t, "a holder beside it", 0, 0, 16)
}

// Builds one version apart run together, in all directions.
func TestAdjacentWireVersionsWorkTogether(t *testing.T) {
	w := settledWorld(t, 3, faults{mixedVersions: true, plannedOnly: true})
	for i, n := range w.bucketCounts() {
		if n < 5 {
			t.Errorf("d%d accepts %d buckets", i, n)
		}
	}
	w.nodes[1].call(func(c *Core, now time.Duration) { c.Drain(now, true) })
	w.settle(t, 5*time.Second)
	w.wantBucketCounts(t, "the newer one drained", 8, 0, 8)
}

// A machine that takes a dead director's name serves once the promises to the dead one have
// lapsed. A machine that takes a living director's name never serves.
func TestMachineWithDuplicateNameServesOnlyAfterOriginalDies(t *testing.T) {
	w := settledWorld(t, 3, faults{clone: true}) // d2 is called d0
	if shares := w.bucketCounts(); shares[0]+shares[2] != 8 || shares[1] != 8 || shares[0] != 0 && shares[2] != 0 {
		t.Fatalf("two machines of one name accept %v", shares)
	}
	real, clone := w.nodes[0], w.nodes[2]
	if w.bucketCounts()[0] == 0 {
		real, clone = clone, real
	}
	if s := clone.core.Snapshot(clone.localTime()); s.State != Joining || s.Stats.OwnName == 0 {
		t.Errorf("the clone is %v because %q", s.State, s.Why)
	}
	real.kill()
	w.settle(t, 8*time.Second)
	if n := w.bucketCounts()[clone.index]; n != 8 {
		t.Errorf("the clone has %d buckets after the other's death", n)
	}
}
