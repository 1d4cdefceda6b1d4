package membership

import (
	"strings"
	"testing"
	"time"
)

func (n *simNode) setVoters(nodes ...*simNode) (err error) {
	var ids []NodeID
	for _, v := range nodes {
		ids = append(ids, v.id())
	}
	n.call(func(c *Core, now time.Duration) { err = c.SetVoters(now, ids) })
	return err
}

// The list shrinks from five voters to three, node by node. No bucket moves meanwhile, and
// afterwards two voters are a majority.
func TestVotersChangeOneAtATimeWhileBucketsStayOpen(t *testing.T) {
	w := settledWorld(t, 2, faults{majority: true, witnesses: 3})
	wantRefusal := func(err error, text string) {
		t.Helper()
		if err == nil || !strings.Contains(err.Error(), text) {
			t.Errorf("got %v, want %q", err, text)
		}
	}
	wantRefusal(w.nodes[0].setVoters(w.nodes[:3]...), "more than one voter")
	wantRefusal(w.nodes[0].setVoters(), "policy")
	for size := 4; size >= 3; size-- {
		for i, n := range w.nodes {
			if err := n.setVoters(w.nodes[:size]...); err != nil {
				t.Fatalf("%s with %d voters: %v", n.name, size, err)
			}
			if i == 0 {
				wantRefusal(n.setVoters(w.nodes[:size-1]...), "reload it first")
			}
			for range 20 {
				w.run(w.now + 50*time.Millisecond)
				w.wantBucketCounts(t, "during the change", 8, 8, 0, 0, 0)
			}
		}
	}
	for _, n := range w.nodes[2:] {
		n.kill()
	}
	w.run(w.now + 2*time.Second)
	w.wantBucketCounts(t, "two of three voters", 8, 8, 0, 0, 0)
	wantRefusal(w.nodes[0].setVoters(w.nodes[:4]...), "start the missing ones first")
	w.run(w.now + 2*time.Second)
	w.wantBucketCounts(t, "after a refused change", 8, 8, 0, 0, 0)
}
