package proberules

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

// A singleWorld has directors in mode single that prefer the first, and moves the share as package
// membership would.
type singleWorld struct {
	now      time.Duration
	breakers []SingleModeBreaker
	states   []OwnerState
	isBroken []bool
	// pinned is -1 without a pin.
	owner, pinned, moves int
	movedAt              time.Duration
	// noticeDelay is how much later than the owner itself the others see it fail.
	noticeDelay time.Duration
}

func newSingleWorld(directors int) *singleWorld {
	w := &singleWorld{breakers: make([]SingleModeBreaker, directors), states: make([]OwnerState, directors), isBroken: make([]bool, directors), pinned: -1}
	w.run(time.Minute)
	return w
}

func (w *singleWorld) run(d time.Duration) {
	const evidenceTime = 5 * time.Second
	for end := w.now + d; w.now < end; w.now += AssessInterval {
		age, isBroken := w.now-w.movedAt, w.isBroken[w.owner]
		for i := range w.breakers {
			in := OwnerInput{IsOwner: i == w.owner, IsOwnerAnswered: !isBroken && age > evidenceTime, DoesOwnerFail: isBroken && age > evidenceTime+w.noticeDelay}
			in.ShouldTryStandby = in.IsOwner && isBroken && age > evidenceTime
			var mustNotFailBack bool
			w.states[i], mustNotFailBack = w.breakers[i].Update(w.now, in)
			if mustNotFailBack && w.pinned < 0 && i < w.owner {
				w.pinned = w.owner
			}
		}
		w.elect()
	}
}

func (w *singleWorld) elect() {
	fittest := slices.IndexFunc(w.states, func(s OwnerState) bool { return s != OwnerFailed })
	if w.pinned >= 0 && fittest >= 0 && w.states[w.pinned] == OwnerFailed {
		w.pinned = -1
	}
	next := max(fittest, 0)
	if w.pinned >= 0 {
		next = w.pinned
	}
	if next != w.owner {
		w.owner = next
		w.movedAt = w.now
		w.moves++
	}
}

func (w *singleWorld) expect(t *testing.T, what string, owner, moves int, states ...OwnerState) {
	t.Helper()
	if w.owner != owner || w.moves != moves || !slices.Equal(w.states, states) {
		t.Fatalf("%s: d%d has the share after %d moves, and the states are %v", what, w.owner+1, w.moves, w.states)
	}
}

func TestFailedOwnerGetsShareBackOnlyFromOperator(t *testing.T) {
	w := newSingleWorld(2)
	w.isBroken[0] = true
	w.run(30 * time.Second)
	w.expect(t, "after the failure", 1, 1, OwnerFailed, OwnerFit)
	w.run(2 * time.Minute)
	w.expect(t, "later", 1, 1, OwnerUnproven, OwnerFit)
	w.pinned = 0
	w.run(2 * time.Minute)
	w.expect(t, "after a move without a repair", 1, 3, OwnerUnproven, OwnerFit)
	w.isBroken[0] = false
	w.run(time.Hour)
	w.expect(t, "after the repair", 1, 3, OwnerUnproven, OwnerFit)
	w.pinned = 0
	w.run(time.Minute)
	w.expect(t, "after the next move", 0, 4, OwnerFit, OwnerFit)
}

func TestShareGoesBackAndStaysWhileAllFail(t *testing.T) {
	for _, delay := range []time.Duration{0, 3 * time.Second} {
		w := newSingleWorld(2)
		w.noticeDelay = delay
		w.isBroken = []bool{true, true}
		w.run(24 * time.Hour)
		w.isBroken = []bool{false, false}
		w.run(time.Minute)
		w.expect(t, "after a day", 0, 2, OwnerFit, OwnerFit)
		w.run(outageEndsAfter)
		w.isBroken[0] = true
		w.run(30 * time.Second)
		w.expect(t, "at the next failure", 1, 3, OwnerFailed, OwnerFit)
	}
}

func TestEachDirectorGivesWayOnceInAnOutage(t *testing.T) {
	for seed := range uint64(10 * *seeds) {
		random := rand.New(rand.NewPCG(seed, 4))
		w := newSingleWorld(2 + random.IntN(3))
		w.noticeDelay = time.Duration(random.IntN(8)) * AssessInterval
		w.isBroken[0] = true
		for i := range w.isBroken[1:] {
			w.isBroken[i+1] = random.IntN(3) > 0
		}
		w.run(time.Hour)
		if w.moves == 0 || w.moves > len(w.breakers) || !w.isBroken[1] && w.owner != 1 {
			t.Errorf("seed %d: broken %v, %d moves, d%d has the share", seed, w.isBroken, w.moves, w.owner+1)
		}
	}
}

// A script starts a UDP server, and the firewall hides the closed port, so no probe is ever answered.
func TestOutageEndsWithoutProbes(t *testing.T) {
	var b SingleModeBreaker
	now := time.Duration(0)
	run := func(d time.Duration, in OwnerInput) (state OwnerState) {
		for end := now + d; now < end; now += AssessInterval {
			state, _ = b.Update(now, in)
		}
		return state
	}
	run(time.Hour, OwnerInput{IsOwner: true})
	run(2*time.Second, OwnerInput{IsOwner: true, ShouldTryStandby: true})
	run(24*time.Hour, OwnerInput{})
	run(time.Second, OwnerInput{DoesOwnerFail: true})
	run(24*time.Hour, OwnerInput{IsOwner: true})
	if state := run(time.Minute, OwnerInput{IsOwner: true, ShouldTryStandby: true}); state != OwnerFailed {
		t.Errorf("without probes, the owner is %v two days after its last failure", state)
	}
}

func TestFailingOwnerIsUpdatedOftenOnlyUntilItGivesWay(t *testing.T) {
	var b SingleModeBreaker
	now := time.Minute
	b.Update(now, OwnerInput{IsOwner: true, IsOwnerAnswered: true})
	if got := b.UpdateInterval(); got != AssessInterval {
		t.Errorf("a sound owner is updated after %v", got)
	}
	began := now
	// Timers are late by varying amounts, so an interval is often a little shorter than planned.
	for state := OwnerFit; state == OwnerFit && now-began < time.Minute; {
		now += b.UpdateInterval() - time.Millisecond
		state, _ = b.Update(now, OwnerInput{IsOwner: true, ShouldTryStandby: true})
	}
	if took := now - began; took < minFaultDuration || took > minFaultDuration+UrgentAssessInterval {
		t.Errorf("the owner gave way after %v, want %v", took, minFaultDuration)
	}
	if got := b.UpdateInterval(); got != AssessInterval {
		t.Errorf("an owner that has given way is updated after %v", got)
	}
}
