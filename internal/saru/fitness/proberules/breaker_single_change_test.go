package proberules

import (
	"testing"
	"time"
)

// runOwner updates the breaker of d1 for some time, while d3 has a view of the owner. It returns
// the last state, and whether the share had to be pinned then.
func runOwner(b *observedBreaker, now *time.Duration, d time.Duration, owner string, view View, in ownerInput) (state OwnerState, pins bool) {
	in.Name, in.ProbeInterval = "d1", time.Second
	for _, name := range []string{"d1", "d2", "d3"} {
		in.Directors = append(in.Directors, SingleModeDirector{Name: name, HasShare: name == owner, IsHealthy: true})
	}
	in.ReportsByPath = []map[string]Report{{"d3": {ViewByDirector: map[string]View{owner: view}}}}
	for end := *now + d; *now < end; *now += ownerSimStep {
		state, pins = b.Update(*now, in)
	}
	return state, pins
}

func TestServerThatAnsweredDuringResourcesStartGetsNoTimeToWarmUp(t *testing.T) {
	for viewDuringStart, want := range map[View]OwnerState{ViewServing: OwnerFailed, ViewRefusing: OwnerFit} {
		var b observedBreaker
		var now time.Duration
		runOwner(&b, &now, 10*time.Second, "d1", viewDuringStart, ownerInput{IsStartingServer: true})
		if got, _ := runOwner(&b, &now, 5*time.Second, "d1", ViewRefusing, ownerInput{}); got != want {
			t.Errorf("%v during the start, then refused for 5 s: %v, want %v", viewDuringStart, got, want)
		}
	}
}

func TestFormerOwnerIsFitAfterItsFirewallChangesAndDoesNotFailBack(t *testing.T) {
	var b observedBreaker
	var now time.Duration
	runOwner(&b, &now, 10*time.Second, "d1", ViewServing, ownerInput{})
	runOwner(&b, &now, 2*time.Second, "d1", ViewSilent, ownerInput{})
	if state, _ := runOwner(&b, &now, time.Hour, "d2", ViewServing, ownerInput{}); state != OwnerUnproven {
		t.Fatalf("%v with the same firewall", state)
	}
	if state, pins := runOwner(&b, &now, ownerSimStep, "d2", ViewServing, ownerInput{HasFirewallChanged: true}); state != OwnerFit || !pins {
		t.Errorf("%v with another firewall; pins the share: %t", state, pins)
	}
}

// A standby that listens shows that the resources do not start the server.
func TestNoFailbackToDeadServerThatResourcesDoNotStart(t *testing.T) {
	for listenerOfStandby, want := range map[ListenerState]OwnerState{Listening: OwnerServerDown, NotListening: OwnerFit} {
		var d1, d2 observedBreaker
		var now time.Duration
		runOwner(&d2, &now, 10*time.Second, "d3", ViewServing, ownerInput{Listener: listenerOfStandby, MayStartServer: true, AreProgramsStopped: true})
		runOwner(&d2, &now, 10*time.Second, "d1", ViewServing, ownerInput{Listener: Listening, MayStartServer: true})
		got, _ := d1.Update(time.Second, ownerInput{
			Name: "d1", Listener: NotListening, MayStartServer: true,
			Directors: []SingleModeDirector{{Name: "d1"}, {Name: "d2", HasShare: true, IsHealthy: true, Notice: ParseOwnerNotice(d2.Notice().Text())}},
		})
		if got != want {
			t.Errorf("the owner's listener had the state %d as a standby: %v, want %v", listenerOfStandby, got, want)
		}
	}
}

// Under a freeze the repair may come just before the move.
func TestOwnerThatWasRecoveringWhenItLostShareBecomesFit(t *testing.T) {
	var b observedBreaker
	var now time.Duration
	runOwner(&b, &now, 10*time.Second, "d1", ViewServing, ownerInput{})
	runOwner(&b, &now, 2*time.Second, "d1", ViewSilent, ownerInput{})
	runOwner(&b, &now, 2*time.Second, "d1", ViewDoubtful, ownerInput{})
	if state, _ := runOwner(&b, &now, 2*time.Minute, "d2", ViewServing, ownerInput{}); state != OwnerFit {
		t.Errorf("%v two minutes later", state)
	}
}

// The owner's server may have been started by hand while it stood by. That must not keep out the
// director whose resources would start a working one.
func TestStandbyWithResourcesNeedNotListenBesideFailedOwner(t *testing.T) {
	for stateOfOwner, want := range map[OwnerState]OwnerState{OwnerFit: OwnerServerDown, OwnerFailed: OwnerFit, OwnerServerDown: OwnerFit} {
		var d1 observedBreaker
		got, _ := d1.Update(time.Second, ownerInput{
			Name: "d1", Listener: NotListening, MayStartServer: true, AreProgramsStopped: true,
			Directors: []SingleModeDirector{{Name: "d1"}, {Name: "d2", HasShare: true, Notice: OwnerNotice{State: stateOfOwner, ListensWithoutPrograms: true}}},
		})
		if got != want {
			t.Errorf("beside an owner in the state %q: %v, want %v", stateOfOwner, got, want)
		}
	}
}

// Nobody probes the last director.
func TestOwnerWithProgramsFailsWithoutListener(t *testing.T) {
	var b observedBreaker
	var now time.Duration
	for _, step := range []struct {
		duration time.Duration
		in       ownerInput
		want     OwnerState
	}{
		{10 * time.Second, ownerInput{Listener: Listening}, OwnerFit},
		{time.Minute, ownerInput{Listener: NotListening, IsStartingServer: true}, OwnerFit},
		{5 * time.Second, ownerInput{Listener: NotListening}, OwnerFit},
		{5 * time.Second, ownerInput{Listener: NotListening}, OwnerFailed},
		{time.Hour, ownerInput{Listener: NotListening}, OwnerFailed},
		{10 * time.Second, ownerInput{Listener: Listening}, OwnerFit},
		{1500 * time.Millisecond, ownerInput{Listener: NotListening}, OwnerFit},
	} {
		step.in.MayStartServer = true
		if got, _ := runOwner(&b, &now, step.duration, "d1", ViewUnknown, step.in); got != step.want {
			t.Fatalf("after %v, with %+v: %v, want %v", now, step.in, got, step.want)
		}
	}
}

func TestStandbyMustGoOnListeningUnlessProgramsStartTheServer(t *testing.T) {
	for _, c := range []struct {
		name  string
		owner SingleModeDirector
		want  OwnerState
	}{
		{"a working owner", SingleModeDirector{IsHealthy: true}, OwnerServerDown},
		{"a failed owner", SingleModeDirector{HasOutage: true, Notice: OwnerNotice{State: OwnerFailed}}, OwnerFit},
		{"programs have started the owner's", SingleModeDirector{IsHealthy: true, Notice: ParseOwnerNotice("LWP")}, OwnerFit},
	} {
		var b observedBreaker
		var now time.Duration
		in := ownerInput{Listener: Listening, MayStartServer: true, AreProgramsStopped: true}
		runOwner(&b, &now, 10*time.Second, "d2", ViewServing, in)
		c.owner.Name, c.owner.HasShare = "d2", true
		in.Name, in.Listener, in.Directors = "d1", NotListening, []SingleModeDirector{{Name: "d1"}, c.owner}
		if got, _ := b.Update(now+firstRetryDelay, in); got != c.want {
			t.Errorf("%s: %v, want %v", c.name, got, c.want)
		}
	}
}

func TestOwnerTellsThatProgramsStartedItsServer(t *testing.T) {
	for listenerAsStandby, want := range map[ListenerState]bool{NotListening: true, Listening: false} {
		var b observedBreaker
		var now time.Duration
		runOwner(&b, &now, 10*time.Second, "d2", ViewServing, ownerInput{Listener: listenerAsStandby, MayStartServer: true})
		runOwner(&b, &now, 10*time.Second, "d1", ViewServing, ownerInput{Listener: Listening, MayStartServer: true})
		if got := ParseOwnerNotice(b.Notice().Text()).ProgramsStartServer; got != want {
			t.Errorf("the listener had the state %d on the standby: %t, want %t", listenerAsStandby, got, want)
		}
	}
}

// A repair just after a takeover looks as if the programs had started the server.
func TestRepairAfterTakeoverHidesNoDeadServerBesideResources(t *testing.T) {
	for hasOnlyResources, want := range map[bool]OwnerState{true: OwnerServerDown, false: OwnerFit} {
		var owner, booted observedBreaker
		var now time.Duration
		runOwner(&owner, &now, 10*time.Second, "d2", ViewRefusing, ownerInput{Listener: NotListening, MayStartServer: true, HasOnlyResources: hasOnlyResources})
		runOwner(&owner, &now, 10*time.Second, "d1", ViewServing, ownerInput{Listener: Listening, MayStartServer: true, HasOnlyResources: hasOnlyResources})
		got, _ := booted.Update(time.Second, ownerInput{
			Name: "d2", Listener: NotListening, MayStartServer: true, HasOnlyResources: hasOnlyResources, AreProgramsStopped: true,
			Directors: []SingleModeDirector{
				{Name: "d1", HasShare: true, IsHealthy: true, Notice: owner.Notice()},
				{Name: "d2"},
				{Name: "d3", IsHealthy: true, Notice: OwnerNotice{IsListening: true, ListensWithoutPrograms: true}},
			},
		})
		if got != want {
			t.Errorf("all programs are resources: %t: %v, want %v", hasOnlyResources, got, want)
		}
	}
}
