package host

import (
	"testing"

	"saru/internal/saru/verdict"
	"saru/test/lib/fixture/nfttest"
	"saru/test/lib/need"
	"saru/test/lib/sarulab"
)

// The ruleset is saved while d1 has all buckets, and loaded when it has none.
func TestDirectorReplacesSavedCopyOfItsTables(t *testing.T) {
	need.Packages(t, "nftables")
	t.Parallel()
	for name, keys := range map[string]string{"single": "mode = 'single'\nlocal = 'owner'", "forward": "mode = 'forward'"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l := sarulab.NewClientLAN(t, 2, keys)
			d1, d2 := l.Nodes[0], l.Nodes[1]
			drain := func(drained, other *sarulab.Node) {
				l.Must(drained.Command("drain"))
				l.CheckServedBy(other, sarulab.VIP4)
				l.CheckServedBy(other, sarulab.VIP6)
			}
			l.StartHealthy()
			drain(d2, d1)
			saved := l.RunIn(d1.NS, "nft list ruleset")
			if err := sarulab.InNamespace(d1.NS, func() error { return nfttest.CheckListingLoads("eth0") }); err != nil {
				t.Fatal(err)
			}
			l.Must(d2.Command("undrain"))
			d2.AwaitVerdict(verdict.Healthy)
			drain(d1, d2)

			if err := sarulab.InNamespace(d1.NS, func() error { return nfttest.Load("flush ruleset\n" + saved) }); err != nil {
				t.Fatal(err)
			}
			l.CheckServedBy(d2, sarulab.VIP4)
			l.Must(d1.Command("undrain"))
			d1.AwaitVerdict(verdict.Healthy)
			drain(d2, d1)
		})
	}
}
