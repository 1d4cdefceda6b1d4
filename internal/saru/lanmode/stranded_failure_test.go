package lanmode

import (
	"maps"
	"slices"
	"testing"
	"time"
)

func TestSilentDirectorsAreRememberedWhileRoutersMayFollow(t *testing.T) {
	var w failedDirectorWatch
	for _, look := range []struct {
		second      int64
		heard, want []string
	}{
		{0, []string{"d1", "d2"}, nil},
		{1, nil, []string{"d1", "d2"}},
		{2, nil, []string{"d1", "d2"}},
		{3, []string{"d2"}, []string{"d1"}},
		{32, []string{"d2"}, nil},
	} {
		heard := map[string][6]byte{}
		for _, name := range look.heard {
			heard[name] = [6]byte{2}
		}
		w.noteHeard(time.Unix(look.second, 0), heard)
		if got := slices.Sorted(maps.Keys(w.silentByName)); !slices.Equal(got, look.want) {
			t.Errorf("after %d s: %v, want %v", look.second, got, look.want)
		}
	}
}
