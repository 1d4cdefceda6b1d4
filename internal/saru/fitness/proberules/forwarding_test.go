package proberules

import (
	"testing"
	"time"
)

// addRounds adds a round of one second for each letter: l is lost, r has returned, and u is untested.
// It returns the state after each: B is broken, T on trial, ? doubted, and . neither.
func addRounds(w *ForwardingWatch, round *ForwardingRound, letters string) (states string) {
	for _, letter := range letters {
		round.Result = map[rune]RoundResult{'l': RoundLost, 'r': RoundReturned}[letter]
		round.BeganAt = round.EndedAt
		round.EndedAt += time.Second
		w.Add(*round)
		switch {
		case w.IsOnTrial():
			states += "T"
		case w.IsBroken():
			states += "B"
		case w.IsDoubted():
			states += "?"
		default:
			states += "."
		}
	}
	return states
}

func TestForwardingIsBrokenByLastingLossAndRecoversSlowly(t *testing.T) {
	const u29, b29 = "uuuuuuuuuuuuuuuuuuuuuuuuuuuuu", "BBBBBBBBBBBBBBBBBBBBBBBBBBBBB"
	for name, c := range map[string]struct {
		round        ForwardingRound
		rounds, want string
	}{
		"single losses":        {ForwardingRound{}, "lrlulr", "?.?.?."},
		"a filter that goes":   {ForwardingRound{}, "rllrrrrrrrrrr", ".?BBBBBBBBBB."},
		"a filter that flaps":  {ForwardingRound{}, "llrrrrrlrrrrr", "?BBBBBBBBBBBB"},
		"an own lossy link":    {ForwardingRound{LosesOwnPackets: true}, "llllllll", "???????B"},
		"a long start":         {ForwardingRound{IsJoining: true}, "lllllr", "?????."},
		"no needless trial":    {ForwardingRound{}, "ll" + u29 + "u", "?B" + b29 + "B"},
		"a trial that fails":   {ForwardingRound{NeedsBuckets: true}, "ll" + u29 + "uulu", "?B" + b29 + "TTBB"},
		"a trial that is good": {ForwardingRound{NeedsBuckets: true}, "ll" + u29 + "ur", "?B" + b29 + "T."},
	} {
		if got := addRounds(new(ForwardingWatch), &c.round, c.rounds); got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}

func TestNewMasterBeginsWithoutBlame(t *testing.T) {
	var w ForwardingWatch
	round := ForwardingRound{Master: "d1"}
	addRounds(&w, &round, "ll")
	round.Master = "d2"
	if got := addRounds(&w, &round, "lr"); got != "?." {
		t.Errorf("got %s", got)
	}
}
