package engine

import (
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"saru/internal/daemon/eventlog"
	"saru/internal/saru/api"
	"saru/internal/saru/fault"
	"saru/internal/saru/fitness/proberules"
	"saru/internal/saru/host/services"
	"saru/membership"
)

func TestSelfCheckReportsRecentIncidents(t *testing.T) {
	self := selfCheck{tickInterval: 50 * time.Millisecond}
	var table fault.Table
	expect := func(second int, c selfCheckCounters, want string) {
		t.Helper()
		for _, f := range self.detectFaults(time.Duration(second)*time.Second, c) {
			table.Set(time.Time{}, f)
		}
		table.Tick(time.Time{})
		if got := table.Fitness().DegradedReason; !strings.HasPrefix(got, want) || want == "" && got != "" {
			t.Errorf("at %d s %+v: %q, want %q", second, c, got, want)
		}
	}
	expect(1, selfCheckCounters{}, "")
	expect(2, selfCheckCounters{lateTicks: 24}, "")
	expect(3, selfCheckCounters{lateTicks: 25}, "too little CPU time")
	expect(4, selfCheckCounters{lateTicks: 25}, "too little CPU time")
	expect(5, selfCheckCounters{lateTicks: 25}, "too little CPU time")
	expect(6, selfCheckCounters{lateTicks: 25}, "too little CPU time")
	expect(7, selfCheckCounters{lateTicks: 25}, "") // The late ticks have left the window.
	expect(8, selfCheckCounters{lateTicks: 25, filterReplacements: 1}, "another program has changed")
	table.Set(time.Time{}, fault.Fault{Source: fault.SourceSyncdHealth, Harm: fault.HarmPassing, Message: "syncd: capture"})
	expect(9, selfCheckCounters{lateTicks: 25, filterReplacements: 1}, "syncd: capture")
	table.Set(time.Time{}, fault.Fault{Source: fault.SourceSyncdHealth})
	expect(12, selfCheckCounters{lateTicks: 25, filterReplacements: 1}, "another program has changed")
	expect(13, selfCheckCounters{lateTicks: 25, filterReplacements: 1}, "")
	expect(20, selfCheckCounters{lateTicks: 25, filterReplacements: 1, queueOverruns: 9}, "packets arrive faster")
	expect(25, selfCheckCounters{lateTicks: 25, filterReplacements: 1, queueOverruns: 9}, "")
	expect(26, selfCheckCounters{lateTicks: 2, filterReplacements: 1, queueOverruns: 9}, "") // A new core counts from 0.
	expect(27, selfCheckCounters{lateTicks: 24, filterReplacements: 1, queueOverruns: 9}, "")
	expect(28, selfCheckCounters{lateTicks: 25, filterReplacements: 1, queueOverruns: 9}, "too little CPU time")
}

// With a weight of 1 a trial is the whole share. A dead director gets that once a minute.
func TestLowWeightDirectorGetsOneTrialPerMinute(t *testing.T) {
	for weight, want := range map[uint16]int{1: 1, 3: 1, 100: 6} {
		e, trials := &Engine{weight: weight, trialWeight: 1}, 0
		s := proberules.CircuitBreaker{IsTrialCostly: e.isTrialCostly()}
		for now := time.Second; now <= time.Minute; now += time.Second {
			before := s.Allowance()
			after := s.Update(now, proberules.Assessment{IsAtFault: true, View: proberules.ViewSilent})
			if before != proberules.TrialShare && after == proberules.TrialShare {
				trials++
			}
		}
		if trials != want {
			t.Errorf("weight %d: %d trials in a minute, want %d", weight, trials, want)
		}
	}
}

// A source that the engine knows nothing about has its effect, and shows in the status and in
// one event.
func TestSetFaultWorksForSourceUnknownToEngine(t *testing.T) {
	const text = "the disk is full; delete files"
	for name, c := range map[string]struct {
		harm       fault.Harm
		keepsShare bool
	}{"warn": {fault.HarmUnproven, true}, "degrade": {fault.HarmLasting, false}, "close": {fault.HarmUnsafe, false}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := newEnginePair(t)
				e := p.engines[0]
				runTurns(t, e)
				runTurns(t, p.engines[1])
				statusLater := func() (st api.Status, r *StateReport) {
					time.Sleep(10 * time.Second)
					r, err := e.Status(t.Context(), &st)
					if err != nil {
						t.Fatal(err)
					}
					return st, r
				}
				if _, r := statusLater(); r.Open.Empty() {
					t.Fatalf("it serves nothing without a fault: %+v", r)
				}
				for range 2 {
					e.SetFault(t.Context(), fault.Fault{Source: fault.SourceOwnAddress, Harm: c.harm, Message: "the disk is full", Remedy: "delete files"})
				}
				st, r := statusLater()
				if r.Open.Empty() == c.keepsShare || (r.Why == text) == slices.Contains(st.LANFaults, text) {
					t.Errorf("%d buckets, reason %q, warnings %q", r.Open.Len(), r.Why, st.LANFaults)
				}
				events, _ := e.events.EventsAfter(0, 100)
				if events = slices.DeleteFunc(events, func(e eventlog.Event) bool { return !strings.Contains(e.Text, text) }); len(events) != 1 {
					t.Errorf("events that name the fault: %+v", events)
				}
			})
		})
	}
}

// A director with an empty IPVS does not join, although syncd allows it. Without real servers
// it joins only if no other director serves.
func TestJoinWaitsForIPVS(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := newEnginePair(t).engines[0]
		runTurns(t, e)
		for _, step := range []struct {
			ipvs  fault.Fault
			state membership.State
			why   string
		}{
			{services.NoServices.Fault(false), membership.Joining, "waiting for virtual services in IPVS"},
			{services.NoRealServers.Fault(false), membership.Ready, ""},
			{services.NoServices.Fault(false), membership.Degraded, "waiting for virtual services in IPVS"},
			{fault.Fault{Source: fault.SourceIPVS}, membership.Ready, ""},
		} {
			e.SetFault(t.Context(), step.ipvs)
			e.SetFault(t.Context(), fault.Fault{Source: fault.SourceSyncdState})
			time.Sleep(10 * time.Second)
			var st api.Status
			r, err := e.Status(t.Context(), &st)
			if err != nil || r.State != step.state || !strings.HasPrefix(r.Why, step.why) || len(st.LANFaults) > 0 {
				t.Errorf("with %q: %+v, warnings %q, %v", step.ipvs.Message, r, st.LANFaults, err)
			}
		}
	})
}

// The log must not send the operator to the switches for a fault of a file or a server.
func TestLogDoesNotBlameLANForOtherFaults(t *testing.T) {
	for _, source := range []fault.Source{fault.SourceSyncdHealth, fault.SourceUnmatched, fault.SourceListener, fault.SourceNotifyPrograms} {
		var log strings.Builder
		e := &Engine{log: slog.New(slog.NewTextHandler(&log, nil)), events: &eventlog.Log{}}
		e.logFault(fault.Fault{}, fault.Fault{Source: source, Message: "the cause"})
		if line := log.String(); !strings.Contains(line, "the cause") || strings.Contains(line, "LAN") {
			t.Errorf("%v: %q", source, line)
		}
	}
}

func TestStatusExplainsDegradedDirectorWhoseFaultHasEnded(t *testing.T) {
	p := newEnginePair(t)
	p.awaitServing(t)
	e := p.engines[0]
	e.core.SetDegraded(e.now(), true)
	for e.core.State() != membership.Degraded {
		p.exchangeHeartbeats()
	}
	go func() { (<-e.queuedCalls)(e.now()) }()
	report, err := e.Status(t.Context(), new(api.Status))
	if err != nil {
		t.Fatal(err)
	}
	if why := report.Members[0].Why; !strings.HasPrefix(why, "recovering") {
		t.Errorf("it is degraded (%s)", why)
	}
}
