//go:build released

package membership

import (
	"testing"
	"time"

	"saru/internal/primary"
	oldprimary "saru/test/lib/released/newest/inner/primary"
	oldmembership "saru/test/lib/released/newest/membership"
)

func (c *releasedCore) SetPrimaryResult(now time.Duration, result primary.Result, passedCheckBeganAt time.Duration) {
	state := oldprimary.Standby
	if result.Outcome == primary.Passes {
		state = oldprimary.Primary
	}
	c.Core.SetPrimaryResult(now, state, passedCheckBeganAt)
}

func (c *releasedCore) Pin(now time.Duration, to NodeID) { c.Core.Pin(now, oldmembership.NodeID(to)) }

// Both directors begin with the release. Whatever happens in the middle of the upgrade, the primary serves at its end.
func testPrimaryBesideRelease(t *testing.T, r *release) {
	for name, steps := range map[string]string{
		"the replica first":        "upgrade d1 d0, upgrade d0 d0, demote d0 promote d1 d1",
		"the primary first":        "upgrade d0 d0, upgrade d1 d0, demote d0 promote d1 d1",
		"a pin of the release":     "move-here d0 d0, upgrade d1 d0, upgrade d0 d0, cut d0 d0, promote d1 d0+d1, heal d0 d1",
		"a switchover to the new":  "upgrade d1 d0, demote d0 promote d1 d1, upgrade d0 d1",
		"a switchover to the old":  "upgrade d0 d0, demote d0 promote d1 d1, upgrade d1 d1, demote d1 promote d0 d0",
		"a switchover and back":    "upgrade d1 d0, demote d0 promote d1 d1, demote d1 promote d0 d0, upgrade d0 d0",
		"a move to the new":        "upgrade d1 d0, promote d1 d0, move-there d0 d1, upgrade d0 d1",
		"a move to the old":        "upgrade d0 d0, promote d1 d0, move-there d0 d1, upgrade d1 d1",
		"the new one wins a split": "upgrade d1 d0, cut d0 d0, promote d1 d0+d1, heal d0 d1, upgrade d0 d1",
		"the old one wins a split": "upgrade d0 d0, cut d0 d0, promote d1 d0+d1, heal d0 d1, upgrade d1 d1",
		"the new one returns":      "upgrade d0 d0, power-off d0 promote d1 d1, boot d0 d1, upgrade d1 d1",
		"the new one is a second":  "upgrade d1 d0, start-as-primary d1 d0, upgrade d0 d0",
	} {
		t.Run(name, func(t *testing.T) {
			w, databases := newDatabaseWorld(7, 2, faults{cuts: true})
			for _, db := range databases {
				db.release = r
			}
			w.runDatabaseSteps(t, databases, steps)
		})
	}
}
