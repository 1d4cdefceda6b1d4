package proberules

import (
	"net/netip"
	"strings"
	"testing"
)

func TestThreeFailedSelfProbesInARowAreAFault(t *testing.T) {
	// A round is "+" if all is answered, "4" or "6" if that family fails, "p" if a pinned probe
	// fails, and "." without targets.
	for rounds, want := range map[string]bool{
		"444": true, "+666": true, "44+44": false, "4646": false, "444+": false, "444.": false,
		strings.Repeat("p", 9): false, strings.Repeat("p", 10): true,
	} {
		var r SelfRecord
		for _, c := range rounds {
			round := []SelfResult{
				{Family: 0, Target: netip.MustParseAddrPort("192.0.2.10:80"), IsAnswered: c != '4' && c != 'p', IsPinned: c == 'p'},
				{Family: 1, Target: netip.MustParseAddrPort("[2001:db8::10]:80"), IsAnswered: c != '6'},
			}
			if c == '.' {
				round = nil
			}
			r.Add(round)
		}
		if r.FailingTarget.IsValid() != want {
			t.Errorf("after %q: %+v, want a fault: %v", rounds, r, want)
		}
	}
}
