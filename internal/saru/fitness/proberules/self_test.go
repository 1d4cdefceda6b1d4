package proberules

import (
	"strings"
	"testing"
)

func TestThreeFailedSelfProbesInARowAreAFault(t *testing.T) {
	// A round is "+" if it passes, "-" if it fails, and "p" if a pinned probe fails.
	for rounds, want := range map[string]bool{
		"---": true, "+---": true, "--+--": false, "---+": false,
		strings.Repeat("p", 9): false, strings.Repeat("p", 10): true,
	} {
		var r SelfRecord
		for _, c := range rounds {
			r.Add(c == '+', c == 'p')
		}
		if r.IsFailing != want {
			t.Errorf("after %q: %+v, want a fault: %v", rounds, r, want)
		}
	}
}
