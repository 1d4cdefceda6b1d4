package lanwatch

import (
	"strconv"
	"testing"
	"time"
)

func TestPoll(t *testing.T) {
	p, now := poll{lasts: time.Second, ballots: map[string]ballot{}}, time.Duration(0)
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
		{"on trial", provenAfter - sendEvery, two, yes, false, true, false},
		{"proven", sendEvery, two, yes, false, true, true},
		{"a few frames are lost", 3 * sendEvery, two, nil, false, true, true},
		{"a newcomer without ballots", sendEvery, three, yes, false, false, false},
		{"it has left", provenAfter, two, yes, false, true, true},
		{"the frames stop", 5 * sendEvery, two, nil, false, false, false},
		{"they are back", provenAfter, two, yes, false, true, true},
		{"clients fail", time.Second, two, yes, true, false, false},
		{"the veto holds", vetoFor - time.Minute, two, yes, false, false, false},
		{"it ends", 2 * time.Minute, two, yes, false, true, true},
		{"clients fail again", time.Second, two, yes, true, false, false},
		{"the veto is longer", 2*vetoFor - time.Minute, two, yes, false, false, false},
	} {
		vote, whyNot := false, ""
		for range step.lasts / sendEvery {
			now += sendEvery
			for _, b := range step.ballots {
				p.add(now, b)
			}
			vote, whyNot = p.count(now, step.others, step.clientsFail)
		}
		if vote != step.vote || (whyNot == "") != step.floods {
			t.Fatalf("%s: votes %v, objection %q", step.name, vote, whyNot)
		}
	}
}

func TestBallotsAreBounded(t *testing.T) {
	p := poll{ballots: map[string]ballot{}}
	for i := range 2 * maxBallots {
		p.add(0, ballot{From: strconv.Itoa(i)})
	}
	if p.add(0, ballot{From: "0", Yes: true}); len(p.ballots) != maxBallots || !p.ballots["0"].Yes {
		t.Errorf("%d ballots, the first is %+v", len(p.ballots), p.ballots["0"])
	}
}
