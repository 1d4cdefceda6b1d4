package lanwatch

import (
	"strconv"
	"testing"
	"time"
)

func TestLANFloodsOnlyAfterAllDirectorsAgree(t *testing.T) {
	p, now := floodVoteCounter{voteLifetime: time.Second, voteByDirector: map[string]floodVote{}}, time.Duration(0)
	yes, no := []floodVote{{From: "d2", ReceivesAllVotes: true}}, []floodVote{{From: "d2"}}
	two, three := []string{"d2"}, []string{"d2", "d3"}
	for _, step := range []struct {
		name         string
		lasts        time.Duration
		others       []string
		ballots      []floodVote
		clientsFail  bool
		vote, floods bool
	}{
		{"alone", time.Minute, nil, nil, false, true, false},
		{"no frames", time.Minute, two, nil, false, false, false},
		{"frames one way", time.Minute, two, no, false, true, false},
		{"on trial", floodAgreementDuration - floodVoteInterval, two, yes, false, true, false},
		{"proven", floodVoteInterval, two, yes, false, true, true},
		{"a few frames are lost", 3 * floodVoteInterval, two, nil, false, true, true},
		{"a newcomer without ballots", floodVoteInterval, three, yes, false, false, false},
		{"it has left", floodAgreementDuration, two, yes, false, true, true},
		{"the frames stop", 5 * floodVoteInterval, two, nil, false, false, false},
		{"they are back", floodAgreementDuration, two, yes, false, true, true},
		{"clients fail", time.Second, two, yes, true, false, false},
		{"the veto holds", floodVetoDuration - time.Minute, two, yes, false, false, false},
		{"it ends", 2 * time.Minute, two, yes, false, true, true},
		{"clients fail again", time.Second, two, yes, true, false, false},
		{"the veto does not grow", floodVetoDuration + time.Minute, two, yes, false, true, true},
	} {
		vote, whyNot := false, ""
		for range step.lasts / floodVoteInterval {
			now += floodVoteInterval
			for _, b := range step.ballots {
				p.add(now, b)
			}
			vote, whyNot = p.countVotes(now, step.others, step.clientsFail)
		}
		if vote != step.vote || (whyNot == "") != step.floods {
			t.Fatalf("%s: votes %v, objection %q", step.name, vote, whyNot)
		}
	}
}

func TestNumberOfStoredFloodVotesIsBounded(t *testing.T) {
	p := floodVoteCounter{voteByDirector: map[string]floodVote{}}
	for i := range 2 * maxFloodVotes {
		p.add(0, floodVote{From: strconv.Itoa(i)})
	}
	if p.add(0, floodVote{From: "0", ReceivesAllVotes: true}); len(p.voteByDirector) != maxFloodVotes || !p.voteByDirector["0"].ReceivesAllVotes {
		t.Errorf("%d ballots, the first is %+v", len(p.voteByDirector), p.voteByDirector["0"])
	}
}
