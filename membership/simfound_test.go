package membership

import "testing"

// found lists the random worlds that once showed a hole in the protocol. A change of the
// protocol changes what a seed leads to, so the holes also have mutants and worlds of
// their own: see mistakes.
var found = map[string][]uint64{
	"cuts":    {9, 254, 289, 362, 393, 457, 557, 573, 605}, // a third director leaves
	"sixteen": {78},                                        // judged in the middle of a move
	"lasting": {94, 275, 299},                              // a deaf director beside a second fault
	"lleases": {235, 917},                                  // the same with leases that differ
	"sleepy":  {26},                                        // a lone director stalls while two join
	"planned": {38},                                        // a taker without the connections
	"chosen":  {38, 999},                                   // the same under majority
	"pings":   {765, 862},                                  // two masters answer each other

	"splanned": {31, 113, 153, 495}, // a newcomer speaks while the whole share moves
	"acuts":    {138},               // judged when a write ended, just after a split had healed
}

func TestSeedsThatOnceFailed(t *testing.T) {
	for profile, seeds := range found {
		for _, seed := range seeds {
			if w := simulate(seed, profiles[profile], 0); len(w.bad) > 0 {
				t.Errorf("%s, seed %d: %v", profile, seed, w.bad)
			}
		}
	}
}
