package verdict

import (
	"strings"
	"testing"
)

func TestVotersThatAreNotHeardAreNamed(t *testing.T) {
	s := healthyShare()
	if got := FindMissingVoters([]string{"d1", "d2", "d3"}, s.Members); got != nil {
		t.Errorf("all are heard: %+v", got)
	}
	lose(s, 2)
	if got := FindMissingVoters([]string{"witness", "d1", "d3"}, s.Members); len(got) != 1 || !strings.HasSuffix(got[0].Cause, ": d3, witness") {
		t.Errorf("two are not heard: %+v", got)
	}
}
