package choice

import (
	"math/rand/v2"
	"net/netip"
	"slices"
	"testing"
	"time"

	"saru/health"
)

// A site has three databases, and a director whose runs take a random time. A run shows the state
// at a random moment between its start and its end.
type site struct {
	*rand.Rand
	now    time.Time
	check  health.Check
	choice Choice

	isPrimary [3]bool
	servers   [3]Server
	trackers  [3]health.Tracker
	runs      [3]run
}

type run struct {
	startedAt         time.Time
	hasLooked, passes bool
}

func newSite(seed uint64) *site {
	s := &site{Rand: rand.New(rand.NewPCG(seed, 0)), now: time.Unix(1, 0)}
	s.check = health.Check{Fall: 1 + s.IntN(4), Rise: 1 + s.IntN(3)}
	for i := range s.servers {
		s.servers[i].Addr = netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, 0, byte(i)}), 5432)
	}
	return s
}

// advance takes one server's run a step further, and applies the rule.
func (s *site) advance() {
	s.now = s.now.Add(time.Millisecond)
	i := s.IntN(len(s.servers))
	switch r := &s.runs[i]; {
	case r.startedAt.IsZero():
		r.startedAt = s.now
	case !r.hasLooked:
		r.hasLooked, r.passes = true, s.isPrimary[i]
	default:
		s.finishRun(i)
	}
	s.choice = s.choice.Next(s.servers[:], time.Time{})
}

func (s *site) finishRun(i int) {
	r, old := s.runs[i], s.servers[i]
	s.runs[i] = run{}
	s.trackers[i].Record(&s.check, r.passes, s.now)
	next := Server{Addr: old.Addr, Verdict: s.trackers[i].Verdict().Status}
	switch {
	case !r.passes:
		next.LastFailureAt = r.startedAt
	case old.PassingSince.IsZero():
		next.PassingSince, next.LastPassAt = s.now, r.startedAt
	default:
		next.PassingSince, next.LastPassAt = old.PassingSince, r.startedAt
	}
	s.servers[i] = next
}

// settle runs until every verdict is true. It calls verify after each step.
func (s *site) settle(verify func()) {
	for range 300 {
		s.advance()
		verify()
	}
}

func (s *site) addrOf(i int) netip.AddrPort { return s.servers[i].Addr }

func TestSwitchoversAreFollowedAndBarNobody(t *testing.T) {
	for seed := range uint64(50) {
		s := newSite(seed)
		for range 10 {
			s.isPrimary = [3]bool{}
			for range s.IntN(2) * s.IntN(30) {
				s.advance()
			}
			next := s.IntN(3)
			s.isPrimary[next] = true
			s.settle(func() {
				if refused := s.choice.ListRefused(s.servers[:], false); refused != nil {
					t.Fatalf("seed %d: a switchover refuses %v", seed, refused)
				}
			})
			if s.choice.Primary != s.addrOf(next) {
				t.Fatalf("seed %d: the primary is %v, and the choice %+v", seed, s.addrOf(next), s.choice)
			}
		}
	}
}

// The model knows only the true states, and each change lasts until the checks have seen it.
func TestChoiceFollowsTheModelThroughRandomChanges(t *testing.T) {
	const none = -1
	for seed := range uint64(50) {
		s := newSite(seed)
		primary := none
		var latest netip.AddrPort
		var isBarred [3]bool
		for range 30 {
			before := s.choice.Primary
			switch i := s.IntN(3); {
			case s.IntN(8) == 0 && s.isPrimary[i]:
				s.choice = s.choice.WithPrimary(s.addrOf(i))
				primary, isBarred[i] = i, false
				latest = s.addrOf(i)
			case s.isPrimary == [3]bool{} && s.IntN(2) == 0:
				s.isPrimary[i], s.isPrimary[(i+1)%3] = true, true
			default:
				s.isPrimary[i] = !s.isPrimary[i]
			}

			if primary != none && !s.isPrimary[primary] {
				primary = none
			}
			var eligible []int
			var want Choice
			for i, passes := range s.isPrimary {
				isBarred[i] = passes && (isBarred[i] || primary != none && primary != i)
				if isBarred[i] {
					want.Barred = append(want.Barred, s.addrOf(i))
				} else if passes {
					eligible = append(eligible, i)
				}
			}
			if len(eligible) == 1 {
				primary = eligible[0]
				want.Primary = s.addrOf(primary)
				latest = want.Primary
			} else {
				want.Former = latest
			}

			s.settle(func() {
				if got := s.choice.Primary; got.IsValid() && !slices.Contains([]netip.AddrPort{before, want.Primary}, got) {
					t.Fatalf("seed %d: %v got the clients on the way from %v to %v", seed, got, before, want.Primary)
				}
			})
			if !s.choice.Equal(want) {
				t.Fatalf("seed %d: with the primaries %v, the choice is %+v, want %+v", seed, s.isPrimary, s.choice, want)
			}
		}
	}
}

// A director that was away has old results when it learns what its peers have chosen.
func TestOldRunsDoNotUndoAChoice(t *testing.T) {
	s := newSite(1)
	s.isPrimary[0] = true
	s.settle(func() {})
	learned := Choice{Primary: s.addrOf(1), Barred: []netip.AddrPort{s.addrOf(2)}}
	if got := learned.Next(s.servers[:], s.now); !got.Equal(learned) {
		t.Errorf("%+v became %+v", learned, got)
	}
	if got := (Choice{}).Next(s.servers[:], s.now); got.Primary.IsValid() {
		t.Errorf("%v was chosen", got.Primary)
	}
}
