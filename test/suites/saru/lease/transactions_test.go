package lease

import (
	"fmt"
	"testing"
	"time"

	"github.com/google/nftables"

	"saru/test/lib/fixture/nfttest"
	"saru/test/lib/need"
	"saru/test/lib/sarulab"
)

// nft begins its reading again after each transaction, so it never gets through a large blocklist
// beside a program that commits regularly.
func TestSteadyDirectorLeavesRulesetToNft(t *testing.T) {
	need.Native(t)
	nfts := nfttest.DebianReleases(t)
	t.Parallel()
	for _, mode := range []string{"flood", "forward", "single"} {
		for _, backend := range []string{"auto", "nftables"} {
			t.Run(mode+"/"+backend, func(t *testing.T) {
				if mode != "forward" {
					need.LongCase(t)
				}
				t.Parallel()
				l := sarulab.NewClientLAN(t, 2, fmt.Sprintf("mode = %q\nbackend = %q", mode, backend))
				if mode == "flood" {
					l.SetFlooding("on", l.Nodes...)
				}
				l.StartHealthy()
				awaitNoTransactions(l.Lab, "while idle")
				stop := l.StartTraffic()
				defer stop()
				awaitNoTransactions(l.Lab, "under traffic")
				l.Must(sarulab.InNamespace(l.Nodes[0].NS, func() error { return nfts.CheckRuleset("eth0") }))
			})
		}
	}
}

// awaitNoTransactions waits for three seconds in which no director's ruleset changes.
func awaitNoTransactions(l *sarulab.Lab, when string) {
	sumGenerations := func() (sum uint32) {
		for _, n := range l.Nodes {
			l.Must(sarulab.InNamespace(n.NS, func() error {
				generation, err := new(nftables.Conn).GetGen()
				if err == nil {
					sum += generation.ID
				}
				return err
			}))
		}
		return sum
	}
	l.Eventually("the directors commit nothing "+when, func() string {
		before := sumGenerations()
		time.Sleep(3 * time.Second)
		if count := sumGenerations() - before; count > 0 {
			return fmt.Sprintf("%d transactions", count)
		}
		return ""
	})
}
