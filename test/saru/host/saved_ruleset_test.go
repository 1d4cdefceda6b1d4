package main

import (
	"testing"

	"saru/internal/saru/verdict"
	"saru/test/fixture/nfttest"
	"saru/test/need"
)

// The ruleset is saved while d1 has all buckets, and loaded when it has none.
func TestDirectorReplacesSavedCopyOfItsTables(t *testing.T) {
	need.Packages(t, "nftables")
	t.Parallel()
	for name, keys := range map[string]string{"single": "mode = 'single'\nlocal = 'owner'", "auto": "mode = 'auto'"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l := newModeLab(t, 2, keys)
			d1, d2 := l.nodes[0], l.nodes[1]
			drain := func(drained, other *node) {
				l.must(drained.command("drain"))
				l.checkServedBy(other, vip4)
				l.checkServedBy(other, vip6)
			}
			l.startHealthy()
			drain(d2, d1)
			saved := l.run(d1.ns, "nft list ruleset")
			if err := inNamespace(d1.ns, func() error { return nfttest.CheckListingLoads("eth0") }); err != nil {
				t.Fatal(err)
			}
			l.must(d2.command("undrain"))
			d2.awaitVerdict(verdict.Healthy)
			drain(d1, d2)

			if err := inNamespace(d1.ns, func() error { return nfttest.Load("flush ruleset\n" + saved) }); err != nil {
				t.Fatal(err)
			}
			l.checkServedBy(d2, vip4)
			l.must(d1.command("undrain"))
			d1.awaitVerdict(verdict.Healthy)
			drain(d2, d1)
		})
	}
}
