package fault

import "testing"

func TestEverySourceHasItsOwnName(t *testing.T) {
	taken := map[string]bool{"": true}
	for s := Source(1); s < sourceCount; s++ {
		if taken[s.String()] {
			t.Errorf("source %d has the name %q; give it one of its own in names.go", s, s.String())
		}
		taken[s.String()] = true
	}
}
