package handshake

import "testing"

// callEvery returns one handshake in each interval of rounds.
func callEvery(interval, round, client int, state State) []Sample {
	if round%interval != 0 {
		return nil
	}
	return calls(client, 1, state)
}

func TestRareClientsKeepTheFaultUntilTheyAreAnswered(t *testing.T) {
	for _, interval := range []int{2, 3, 5, 8} {
		s := newScene(Offered)
		s.play(calls(1, 1, Completed))
		for i := range 60 {
			isDue := i >= 2*interval+maxAge
			if f := s.play(callEvery(interval, i, 1, Waiting), calls(2, 1, Completed)); isDue && len(f.Failing) == 0 {
				t.Errorf("a call each %d s: no fault after %d s", interval, i+1)
				break
			}
		}
		for i := range 60 {
			if f := s.play(callEvery(interval, i, 1, Completed)); i >= windowRounds && len(f.Failing) > 0 {
				t.Fatalf("a call each %d s: the fault outlasts the repair by %d s", interval, i+1)
			}
		}
	}
}

func TestRareFailuresAreNoOutage(t *testing.T) {
	for name, traffic := range map[string]func(round int) []Sample{
		"a stranger":       func(i int) []Sample { return callEvery(3, i, 2, Waiting) },
		"far apart":        func(i int) []Sample { return callEvery(20, i, 1, Waiting) },
		"answered between": func(i int) []Sample { return append(callEvery(6, i, 1, Waiting), callEvery(6, i+3, 1, Completed)...) },
	} {
		s := newScene(Offered)
		s.play(calls(1, 1, Completed))
		for i := range 100 {
			if len(s.play(traffic(i)).Failing) > 0 {
				t.Fatalf("%s: a fault after %d s", name, i+1)
			}
		}
	}
}

func TestRareClientsOutrankProbesWithoutAGap(t *testing.T) {
	for name, traffic := range map[string]func(round int) []Sample{
		"a call each 5 s": func(i int) []Sample { return callEvery(5, i, 1, Completed) },
		"one is lost": func(i int) []Sample {
			if i == 30 {
				return calls(1, 1, Waiting)
			}
			return calls(1, 1, Completed)
		},
	} {
		s := newScene(Offered)
		check := ProbeCheck{haveWorked: true}
		for i := range 40 {
			f := s.play(traffic(i))
			check.NoteProbes(s.now, i > 20)
			if i > 20 && !check.IsOutrankedBy(f, s.now, f.AnswerByService[web].ToAnyClient) {
				t.Errorf("%s: the probes count in round %d", name, i)
			}
		}
	}
}

func TestOutageDoesNotMakeClientsRare(t *testing.T) {
	s := newScene(Offered)
	for range windowRounds {
		s.play(calls(1, 2, Completed))
	}
	check := ProbeCheck{haveWorked: true}
	for i := range windowRounds {
		f := s.play()
		check.NoteProbes(s.now, true)
		if i > 0 && check.IsOutrankedBy(f, s.now, f.AnswerByService[web].ToAnyClient) {
			t.Errorf("the probes are outranked %d s after the last client", i+1)
		}
	}
}

func TestProbesThatNeverWorkedWaitForTheSecondClient(t *testing.T) {
	s := newScene(Offered)
	s.play(calls(1, 1, Completed))
	var check ProbeCheck
	for i := range windowRounds {
		f := s.play()
		check.NoteProbes(s.now, true)
		if got := check.IsOutrankedBy(f, s.now, f.AnswerByService[web].ToAnyClient); got != (i < 6) {
			t.Errorf("%d s after the client the probes are outranked: %v", i+1, got)
		}
	}
}
