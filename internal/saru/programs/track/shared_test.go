package track

import (
	"log/slog"
	"testing"

	"saru/internal/saru/fault"
	"saru/internal/saru/settings"
)

func TestFailureTakesEffectOnlyIfThePeerIsBetter(t *testing.T) {
	// The directors check in turn. An x is a failed check.
	for _, c := range []struct {
		fall        int
		own, peer   string
		takesEffect bool
	}{
		{3, ".xxxxx.....", ".xxxxx.....", false},
		{3, ".xxxxxx....", ".xxxxx.....", false},
		{3, ".xxx.......", ".xx........", false},
		{3, ".xxx", "....", true},
		{3, ".xxxxxxxxxx", ".xxxx......", true},
		{3, ".xxxxxxxxxx", "..x.x.x.x.x", true},
		{1, ".xxxxx", ".xxxxx", true},
	} {
		config := []settings.Tracker{{Name: "page", Effect: settings.TrackDegrade, Fall: c.fall, Rise: 3}}
		log := slog.New(slog.DiscardHandler)
		sets := []*Set{newSetOf(log, config), newSetOf(log, config)}
		tookEffect := false
		for turn := range 2 * len(c.own) {
			checking := sets[turn%2]
			checking.record(checking.trackers[0], result{passed: []string{c.own, c.peer}[turn%2][turn/2] == '.'})
			for i, s := range sets {
				s.SetSuspectsOfPeers(1, [][]string{sets[1-i].ListSuspects(1)})
				s.Faults(1)
				tookEffect = tookEffect || s.trackers[0].isInEffect[1]
			}
		}
		if tookEffect != c.takesEffect {
			t.Errorf("%+v: got %t", c, tookEffect)
		}
	}
}

func TestFailureWithoutPeerWaitsForBetterOne(t *testing.T) {
	config := []settings.Tracker{{Name: "page", Effect: settings.TrackDegrade, Fall: 3, Rise: 3}}
	log := slog.New(slog.DiscardHandler)
	own, peer := newSetOf(log, config), newSetOf(log, config)
	expect := func(what string, s *Set, degrades bool, lists ...[]string) {
		t.Helper()
		s.SetSuspectsOfPeers(1, lists)
		if faults, _ := s.Faults(1); faults[0].Degrades() != degrades {
			t.Errorf("%s: the fault is %+v", what, faults[0])
		}
	}
	own.record(own.trackers[0], result{})
	if faults, _ := own.Faults(1); !faults[0].Degrades() {
		t.Error("a starting director is excused before it knows its peers")
	}
	expect("alone", own, false)
	expect("the peer has no result", own, false, peer.ListSuspects(1))
	peer.record(peer.trackers[0], result{})
	expect("the peer has no report yet", peer, true, nil)
	expect("the peer fails too", own, false, peer.ListSuspects(1))
	expect("the peer is well", own, true, nil)
	expect("the peer is lost", own, true)
}

// The peer's page may be in effect, and the flag must still leave this director with more failures.
func TestSharedFailureCountsBesideAnotherOne(t *testing.T) {
	s := newSetOf(slog.New(slog.DiscardHandler), []settings.Tracker{
		{Name: "page", Effect: settings.TrackDegrade, Fall: 3, Rise: 3},
		{Name: "flag", Effect: settings.TrackDegrade, Fall: 1, Rise: 1},
	})
	s.SetSuspectsOfPeers(1, [][]string{{"page"}})
	s.record(s.trackers[0], result{})
	for _, isFlagSet := range []bool{false, true, false} {
		s.record(s.trackers[1], result{passed: !isFlagSet})
		if faults, _ := s.Faults(1); faults[0].Degrades() != isFlagSet {
			t.Errorf("the flag is set: %t, and the page's fault is %+v", isFlagSet, faults[0])
		}
	}
}

func TestRefusedTrackerRanksBelowAPassAndClosesNobody(t *testing.T) {
	refused := result{isRefused: true, isInconclusive: true, obstacle: obstacle{cause: "is refused"}}
	passed := result{passed: true}
	for _, c := range []struct {
		tracker settings.Tracker
		results []result
		effect  fault.Effect
		points  int
	}{
		{settings.Tracker{Effect: settings.TrackClose}, []result{refused, refused}, fault.EffectFailTracker, 0},
		{settings.Tracker{Effect: settings.TrackDegrade}, []result{refused}, fault.EffectFailTracker, 0},
		{settings.Tracker{Effect: settings.TrackWarn, Weight: 50}, []result{refused}, fault.EffectWarn, 0},
		{settings.Tracker{Effect: settings.TrackWarn, Weight: -50, IsOwnerOnly: true}, []result{refused}, fault.EffectWarn, -50},
		{settings.Tracker{Effect: settings.TrackClose}, []result{refused, {}}, fault.EffectWithdraw, 0},
		// A deployment reaches the running directors at different moments, and must move nothing.
		{settings.Tracker{Effect: settings.TrackClose}, []result{passed, refused}, fault.EffectWarn, 0},
		{settings.Tracker{Effect: settings.TrackWarn, Weight: 50}, []result{passed, refused}, fault.EffectWarn, 50},
		{settings.Tracker{Effect: settings.TrackClose}, []result{{}, refused}, fault.EffectWithdraw, 0},
	} {
		s := newSetOf(slog.New(slog.DiscardHandler), []settings.Tracker{c.tracker})
		for _, r := range c.results {
			s.record(s.trackers[0], r)
		}
		if faults, _ := s.Faults(1); len(faults) == 0 || faults[0].Effect() != c.effect || s.Weights(1).Sum != c.points {
			t.Errorf("%+v gives %+v and %+v", c, faults, s.Weights(1))
		}
	}
}
