package lanwatch

import (
	"net/netip"
	"testing"
	"time"
)

func TestOnlySamplesThatWereSentAndLostPreventFlooding(t *testing.T) {
	c := floodVoteCounter{voteLifetime: time.Second, voteByDirector: map[string]floodVote{}, sampledVIPs: []netip.Addr{netip.MustParseAddr("10.9.0.100")}}
	old := floodVote{From: "d2", ReceivesAllVotes: true}
	quiet := floodVote{From: "d2", ReceivesAllVotes: true, WantsSamples: true}
	sending := floodVote{From: "d2", ReceivesAllVotes: true, WantsSamples: true, FollowsSamples: true}
	var schedule sampleSchedule
	var now time.Duration
	for _, step := range []struct {
		name            string
		seconds         int
		vote            floodVote
		arrives, floods bool
		ownSamples      int
	}{
		{"a peer of 0.4.0", 60, old, false, true, 0},
		{"the upgraded peer joins", 1, quiet, false, true, 1},
		{"a peer that refuses flooding", 60, floodVote{From: "d2"}, false, false, 0},
		{"no sample yet", quickSamples, quiet, false, false, quickSamples},
		{"a filter", 60, sending, false, false, 6},
		{"the peer awaits a sample", 10, floodVote{From: "d2", ReceivesAllVotes: true, WantsSamples: true, AwaitsSamples: true}, true, false, 1},
		{"the filter is gone", 3, sending, true, true, 1},
		{"the peer's budget is spent", 60, quiet, false, true, 60},
		{"a few are lost", maxMissedSamples, sending, false, true, maxMissedSamples},
		{"the filter is back", 1, sending, false, false, 1},
	} {
		yes, sent := false, 0
		for range step.seconds {
			now += time.Second
			c.add(now, step.vote)
			if step.arrives {
				c.addSample("d2", true)
			}
			yes, _ = c.countVotes(now, []string{"d2"}, false)
			if schedule.sendIfDue(now, &c, func() bool { return true }) {
				sent++
			}
		}
		isFiltered := step.vote == sending && !step.floods
		if yes == isFiltered || c.isLANFlooding != step.floods || sent != step.ownSamples {
			t.Fatalf("%s: votes %t, floods %t, has sent %d samples", step.name, yes, c.isLANFlooding, sent)
		}
	}
}

func TestDroppedSamplesCountBesideDirectorThatSendsNone(t *testing.T) {
	c := floodVoteCounter{voteLifetime: time.Second, voteByDirector: map[string]floodVote{}, sampledVIPs: []netip.Addr{netip.MustParseAddr("10.9.0.100")}}
	var now time.Duration
	for _, arrives := range []bool{false, true, false} {
		yes := false
		for range 10 {
			now += time.Second
			c.add(now, floodVote{From: "old", ReceivesAllVotes: true})
			c.add(now, floodVote{From: "new", ReceivesAllVotes: true, WantsSamples: true, FollowsSamples: true})
			if arrives {
				c.addSample("new", true)
			}
			yes, _ = c.countVotes(now, []string{"new", "old"}, false)
		}
		if yes != arrives || c.isLANFlooding != arrives || !c.allWantSamples {
			t.Errorf("samples arrive: %t; votes %t, floods %t, sends samples: %t", arrives, yes, c.isLANFlooding, c.allWantSamples)
		}
	}
}
