package main

import (
	"fmt"
	"testing"
	"time"

	"github.com/google/nftables"

	"saru/test/fixture/nfttest"
	"saru/test/need"
)

// nft begins its reading again after each transaction, so it never gets through a large blocklist
// beside a program that commits regularly.
func TestSteadyDirectorLeavesRulesetToNft(t *testing.T) {
	need.Native(t)
	nfts := nfttest.DebianReleases(t)
	t.Parallel()
	for _, mode := range []string{"auto", "flood", "forward", "single"} {
		for _, backend := range []string{"auto", "nftables"} {
			t.Run(mode+"/"+backend, func(t *testing.T) {
				if mode != "auto" {
					need.LongCase(t)
				}
				t.Parallel()
				l := newModeLab(t, 2, fmt.Sprintf("mode = %q\nbackend = %q", mode, backend))
				if mode == "flood" {
					l.setFlooding("on", l.nodes...)
				}
				l.startHealthy()
				l.awaitNoTransactions("while idle")
				stop := l.startTraffic()
				defer stop()
				l.awaitNoTransactions("under traffic")
				l.must(inNamespace(l.nodes[0].ns, func() error { return nfts.CheckRuleset("eth0") }))
			})
		}
	}
}

// awaitNoTransactions waits for three seconds in which no director's ruleset changes.
func (l *lab) awaitNoTransactions(when string) {
	sumGenerations := func() (sum uint32) {
		for _, n := range l.nodes {
			l.must(inNamespace(n.ns, func() error {
				generation, err := new(nftables.Conn).GetGen()
				if err == nil {
					sum += generation.ID
				}
				return err
			}))
		}
		return sum
	}
	l.eventually("the directors commit nothing "+when, func() string {
		before := sumGenerations()
		time.Sleep(3 * time.Second)
		if count := sumGenerations() - before; count > 0 {
			return fmt.Sprintf("%d transactions", count)
		}
		return ""
	})
}
