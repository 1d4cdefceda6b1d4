package lease

import (
	"testing"
	"time"

	"saru/internal/saru/verdict"
	"saru/test/lib/released"
	"saru/test/lib/sarulab"
)

// The operator does nothing but upgrade. Neither change of the format may cost a lease.
func TestOldCipherEndsWithTheUpgrade(t *testing.T) {
	const oldFormat, newFormat = 1, 2
	l := sarulab.NewCalmPair(t, "mode = 'forward'\n"+sarulab.NamedPortKey)
	d1, d2 := l.Nodes[0], l.Nodes[1]
	assertFormat := func(when string, want byte) {
		t.Helper()
		for _, sealed := range d1.StartCapture().CollectSealed(20) {
			if sealed[0] != want {
				t.Fatalf("%s, a datagram has format %d, want %d", when, sealed[0], want)
			}
		}
	}
	readStatus := func(n *sarulab.Node) (isOldFormat bool, fences uint64) {
		st, err := n.Status()
		l.Must(err)
		return st.Keys.IsBesideOldNode, st.ProtocolStats.Fences
	}
	assertFormat("in a new cluster", newFormat)

	l.StopCleanly(d2)
	d2.StartRelease(released.V060)
	l.AwaitHealthEverywhere(verdict.Healthy)
	assertFormat("beside the release", oldFormat)
	if isOldFormat, _ := readStatus(d1); !isOldFormat {
		t.Error("the status does not show the old format")
	}

	l.StopCleanly(d2)
	d2.Start()
	l.AwaitHealthEverywhere(verdict.Healthy)
	time.Sleep(time.Minute)
	assertFormat("after the upgrade", newFormat)
	for _, n := range l.Nodes {
		if isOldFormat, fences := readStatus(n); isOldFormat || fences > 0 {
			t.Errorf("%s shows the old format: %v, and has lost its lease %d times", n.Name, isOldFormat, fences)
		}
	}
}
