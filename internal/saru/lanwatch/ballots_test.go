package lanwatch

import (
	"encoding/json"
	"slices"
	"strconv"
	"testing"
	"time"

	"saru/test/released"
)

func TestLANFloodsOnlyAfterAllDirectorsAgree(t *testing.T) {
	p, now := ballotCounter{ballotLifetime: time.Second, ballots: map[string]ballot{}}, time.Duration(0)
	yes, no := []ballot{{From: "d2", Yes: true}}, []ballot{{From: "d2"}}
	two, three := []string{"d2"}, []string{"d2", "d3"}
	for _, step := range []struct {
		name         string
		lasts        time.Duration
		others       []string
		ballots      []ballot
		clientsFail  bool
		vote, floods bool
	}{
		{"alone", time.Minute, nil, nil, false, true, false},
		{"no frames", time.Minute, two, nil, false, false, false},
		{"frames one way", time.Minute, two, no, false, true, false},
		{"on trial", agreementDuration - ballotInterval, two, yes, false, true, false},
		{"proven", ballotInterval, two, yes, false, true, true},
		{"a few frames are lost", 3 * ballotInterval, two, nil, false, true, true},
		{"a newcomer without ballots", ballotInterval, three, yes, false, false, false},
		{"it has left", agreementDuration, two, yes, false, true, true},
		{"the frames stop", 5 * ballotInterval, two, nil, false, false, false},
		{"they are back", agreementDuration, two, yes, false, true, true},
		{"clients fail", time.Second, two, yes, true, false, false},
		{"the veto holds", minVeto - time.Minute, two, yes, false, false, false},
		{"it ends", 2 * time.Minute, two, yes, false, true, true},
		{"clients fail again", time.Second, two, yes, true, false, false},
		{"the veto is longer", 2*minVeto - time.Minute, two, yes, false, false, false},
	} {
		vote, whyNot := false, ""
		for range step.lasts / ballotInterval {
			now += ballotInterval
			for _, b := range step.ballots {
				p.add(now, b)
			}
			vote, whyNot = p.tally(now, step.others, step.clientsFail)
		}
		if vote != step.vote || (whyNot == "") != step.floods {
			t.Fatalf("%s: votes %v, objection %q", step.name, vote, whyNot)
		}
	}
}

func TestBallotsAreBounded(t *testing.T) {
	p := ballotCounter{ballots: map[string]ballot{}}
	for i := range 2 * maxBallots {
		p.add(0, ballot{From: strconv.Itoa(i)})
	}
	if p.add(0, ballot{From: "0", Yes: true}); len(p.ballots) != maxBallots || !p.ballots["0"].Yes {
		t.Errorf("%d ballots, the first is %+v", len(p.ballots), p.ballots["0"])
	}
}

// A director of 0.2.0 in mode auto sent these, for flooding and against it.
func TestReleasedBallotsAreRead(t *testing.T) {
	var got []ballot
	for _, plain := range released.OpenDatagrams(t, "0.2.0/ballots", ballotPurpose) {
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
