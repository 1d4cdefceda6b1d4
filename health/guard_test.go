package health

import (
	"math/rand/v2"
	"net/netip"
	"testing"
)

// All servers of random services fail at random times, each by a lone verdict.
func TestUnconfirmedFailuresRemoveAtMostHalfOfAServiceAtATime(t *testing.T) {
	for seed := range uint64(300) {
		r := rand.New(rand.NewPCG(seed, 0))
		s, st, lone := new(Service), &State{Verdicts: map[TargetCheckID]Verdict{}}, LoneVerdicts{}
		var total uint32
		var fails []int
		for i := range byte(1 + r.IntN(8)) {
			p := &TargetCheck{ID: TargetCheckID{i}, Check: &Check{}}
			real := Real{Addr: netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, 0, i}), 80), Weight: 1 + r.Uint32N(9)}
			s.Servers = append(s.Servers, Server{Real: real, Probes: []*TargetCheck{p}})
			st.Verdicts[p.ID], total, fails = Verdict{Status: Up}, total+real.Weight, append(fails, r.IntN(20))
		}
		// left has the second at which each server left.
		left := map[int]int{}
		for second := range 100 {
			for i, when := range fails {
				if id := (TargetCheckID{byte(i)}); when == second {
					st.Verdicts[id], lone[id] = Verdict{Status: Down, Since: at(second)}, uint64(len(lone)+1)
				}
			}
			var recent, waited uint32
			for i, row := range s.GuardedEntry(st, lone, at(second)).Rows {
				if _, was := left[i]; was && row.Weight > 0 {
					t.Fatalf("seed %d: server %d came back", seed, i)
				} else if !was && row.Weight == 0 {
					left[i] = second
				}
				if row.Weight == 0 && second-left[i] < 10 {
					if recent += s.Servers[i].Weight; left[i]-fails[i] >= 10 {
						waited = s.Servers[i].Weight
					}
				}
			}
			if 2*recent > total && recent != waited {
				t.Fatalf("seed %d: weight %d of %d left within 10 s", seed, recent, total)
			}
		}
		if len(left) != len(s.Servers)-1 {
			t.Fatalf("seed %d: %d of %d servers left", seed, len(left), len(s.Servers))
		}
		s.Fallback = &Real{Addr: netip.MustParseAddrPort("127.0.0.1:80"), Weight: 1}
		if rows := s.GuardedEntry(st, lone, at(100)).Rows; rows[len(rows)-1].Reason != FallenBack {
			t.Fatalf("seed %d: with a fallback: %v", seed, rows)
		}
	}
}

// If overload has failed all servers, taking out half of them would make it worse.
func TestFailOpenKeepsAllServersDespiteUnconfirmedFailures(t *testing.T) {
	s, st := serviceWithStatuses("dddd")
	s.FailOpen = true
	if got := weights(s.GuardedEntry(st, LoneVerdicts{{0}: 1, {1}: 2, {2}: 3, {3}: 4}, at(1))); got != "2 2 2 2" {
		t.Errorf("the weights are %s", got)
	}
}
