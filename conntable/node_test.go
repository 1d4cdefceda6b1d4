package conntable

import (
	"testing"
	"time"
)

// tableOfTwoNodes has n connections. Node 1 announced every third, and node 2 the others.
func tableOfTwoNodes(n int) *Table {
	tab := New(2 * n)
	for i := range n {
		tab.Apply(newRecord(i, Version{LiveClock + 1, NodeID(1 + min(i%3, 1))}, 1, time.Hour), 0)
	}
	return tab
}

func TestApplyAllExceptLeavesOneNodesConnectionsAlone(t *testing.T) {
	tab := tableOfTwoNodes(30)
	tab.Delete(testKey(0), Version{LiveClock + 2, 1}, 0)
	var recs []Record
	for i := range 40 {
		recs = append(recs, *newRecord(i, Version{LiveClock + 3, 3}, 2, time.Hour))
	}
	for i, res := range tab.ApplyAllExcept(new(Batch), recs, ToKernel, 1) {
		var r Record
		tab.Lookup(testKey(i), &r)
		own := i%3 == 0 && i > 0 && i < 30
		if res.Withheld != own || (r.State == 1) != own || (res.Queued == 0) != own {
			t.Errorf("connection %d has state %d after %+v", i, r.State, res)
		}
	}
}

func TestWalkNodeReturnsEachOfItsConnectionsOnce(t *testing.T) {
	const n = 9000
	tab := tableOfTwoNodes(n)
	tab.Delete(testKey(0), Version{LiveClock + 2, 1}, 0)
	for _, c := range []struct{ maxSlots, room int }{{1, 1}, {7, 100}, {5000, 3}, {2 * n, n}} {
		var cursor Cursor
		seen, recs, visited := map[Key]int{}, make([]Record, c.room), 0
		for {
			found, slots := tab.WalkNode(&cursor, 1, c.maxSlots, recs)
			if slots > c.maxSlots {
				t.Fatalf("%+v: visited %d slots", c, slots)
			}
			if slots == 0 {
				break
			}
			visited += slots
			for _, r := range recs[:found] {
				seen[r.Key]++
			}
		}
		for i := 3; i < n; i += 3 {
			if seen[testKey(i)] != 1 {
				t.Fatalf("%+v: connection %d came %d times", c, i, seen[testKey(i)])
			}
		}
		if len(seen) != n/3-1 || visited != tab.Slots() {
			t.Errorf("%+v: %d connections in %d of %d slots", c, len(seen), visited, tab.Slots())
		}
	}
}
