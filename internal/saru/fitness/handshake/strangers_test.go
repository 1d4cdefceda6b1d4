package handshake

import (
	"net/netip"
	"slices"
	"testing"
)

// knock returns the handshake of a stranger whose SYNs a firewall drops.
func knock(round int) []Sample { return repeatSYNs(strangers(round, 1, Waiting)) }

func TestStrangersAtGuardedPortAreNoOutage(t *testing.T) {
	for _, offer := range []Offer{Offered, MaybeOffered, Unlisted} {
		s := newScene(offer)
		s.round.IsAlone = true
		s.play(calls(1, 1, Completed))
		for i := range 60 {
			f := s.play(knock(i))
			if f.Fault().IsActive() || f.DoClientsFail(netip.AddrPort.IsValid) {
				t.Errorf("offer %d: after %d s the findings are %+v", offer, i+1, f)
				break
			}
		}
	}
}

func TestOpenConnectionsOutrankProbesUnlessTheirClientsFail(t *testing.T) {
	for name, c := range map[string]struct {
		others   func(round int) []Sample
		outranks bool
	}{
		"nobody connects":           {func(int) []Sample { return nil }, true},
		"strangers knock":           {knock, true},
		"another client is banned":  {func(int) []Sample { return calls(2, 1, Waiting) }, true},
		"the pool cannot reconnect": {func(int) []Sample { return calls(1, 1, Waiting) }, false},
	} {
		s := newScene(Offered)
		s.play(calls(2, 1, Completed))
		check := ProbeCheck{haveWorked: true}
		for i := range 60 {
			f := s.play(slices.Concat(calls(1, 20, Advancing), c.others(i)))
			check.NoteProbes(s.now, true)
			answer := f.FindLatestAnswer(netip.AddrPort.IsValid, true)
			if got := check.IsOutrankedBy(f, s.now, answer.ToAnyClient); i > maxAge && got != c.outranks {
				t.Errorf("%s: after %d s the probes are outranked: %t", name, i+1, got)
				break
			}
		}
	}
}

// The director's own connections may leave from a virtual address.
func TestOpenConnectionMakesNoService(t *testing.T) {
	if f := newScene(MaybeOffered).play(calls(1, 1, Advancing)); len(f.AnswerByService) > 0 {
		t.Errorf("the services are %v", f.AnswerByService)
	}
}

func TestDownloadsDoNotExcuseDirectorThatAcceptsNobody(t *testing.T) {
	s := newScene(Offered)
	for i := range 30 {
		f := s.play(calls(1, 50, Advancing), repeatSYNs(strangers(i, 10, Waiting)))
		if i > maxAge && !f.AreClientsTimingOut(netip.AddrPort.IsValid) {
			t.Fatalf("after %d s the new clients do not count", i+1)
		}
	}
}

func TestBannedClientDoesNotOutweighPoolOfManyHosts(t *testing.T) {
	for banned := range 10 {
		s := newScene(Offered)
		s.play(calls(banned, 1, Completed))
		for range 20 {
			f := s.play(strangers(0, 120, Advancing), calls(banned, 1, Waiting))
			if f.FindLatestAnswer(netip.AddrPort.IsValid, true).ToAnyClient.IsZero() {
				t.Fatalf("client %d cancels the pool's answers", banned)
			}
		}
	}
}

func TestNewClientsConfirmOneDeadServerOfFive(t *testing.T) {
	for failing, want := range map[int]bool{0: false, 2: true} {
		s := newScene(Offered)
		for i := range 20 {
			f := s.play(strangers(i, 8, Completed), strangers(i+100, failing, Waiting))
			if got := f.DoSomeHandshakesFail(web); i > maxAge && got != want {
				t.Fatalf("with %d failures a second some handshakes fail: %t", failing, got)
			}
		}
	}
}

func TestStrangersBesideRegularClientsConfirmNoProbes(t *testing.T) {
	s := newScene(Offered)
	for i := range 20 {
		if s.play(calls(1, 20, Completed), strangers(i+100, 5, Waiting)).DoSomeHandshakesFail(web) {
			t.Fatalf("the strangers count in round %d", i)
		}
	}
}
