package lanwatch

import (
	"encoding/json"
	"slices"
	"testing"

	"saru/test/released"
)

// A director of 0.2.0 in mode auto sent these, for flooding and against it.
func TestReleasedBallots(t *testing.T) {
	var got []ballot
	for _, plain := range released.Opened(t, "0.2.0/ballots", ballotPurpose) {
		var b ballot
		if err := json.Unmarshal(plain, &b); err != nil {
			t.Fatal(err)
		}
		got = append(got, b)
	}
	for _, yes := range []bool{false, true} {
		if want := (ballot{Share: 1, From: "d1", Yes: yes}); !slices.Contains(got, want) {
			t.Errorf("the ballots are read as %+v, without %+v", got, want)
		}
	}
}
