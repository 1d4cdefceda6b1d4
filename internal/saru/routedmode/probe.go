package routedmode

import (
	"context"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"saru/internal/base/task"
	"saru/internal/saru/fault"
	"saru/internal/saru/fitness/prober"
	"saru/internal/saru/fitness/proberules"
	"saru/internal/saru/settings"
)

// reportsArriveWithin is how long after its start a director may lack the others' reports.
const reportsArriveWithin = 5 * time.Second

// A selfProbeState is what this director's tests of itself have shown.
type selfProbeState struct {
	// isDecided is set once a round has left no doubts.
	isDecided bool
	// failure is the message of a fault that keeps a starting director from being ready.
	failure string
	// view is api.RouteStatus.Probe, and working is verdict.Route.WorkingServices.
	view    string
	working []string
	// sources lists the addresses whose connections syncd need not mirror.
	sources []netip.Addr
}

// A selfTester tests the services of this director.
type selfTester struct {
	*Mode
	startedAt time.Time
	prober    prober.SelfProber
	services  serviceJudge
	state     selfProbeState
	// isAccepted has the result of the last probe of each service.
	isAccepted map[netip.AddrPort]bool
	// reported has the faults of the failing, the unused and the outranked services.
	reported [3]fault.Fault
}

// probeSelf tests the services each second while the director has something to serve, and reports
// their faults, until ctx ends.
func (m *Mode) probeSelf(ctx context.Context) error {
	t := selfTester{Mode: m, startedAt: time.Now(), isAccepted: map[netip.AddrPort]bool{}}
	t.prober.Services = m.Host.ServiceReader.Services
	defer t.prober.Close()
	observe := t.observeServers
	if m.Settings.Start.UsesIPVS {
		observe = t.observeIPVS
	}
	for {
		interval := time.Second
		isOff := m.loadShareSettings().ProbeMode == settings.ProbeOff
		if isOff || !m.canBeProbed.Load() {
			clear(t.isAccepted)
			t.concludeRound(ctx, nil)
			t.state.isDecided = isOff
			if !isOff {
				interval = routeDecisionInterval
			}
		} else if round, err := observe(m.Settings.Load()); err != nil {
			// A lack of sockets says nothing about the clients' path.
			m.Log.Debug("cannot send probes", "err", err)
			t.state.isDecided = true
		} else {
			t.concludeRound(ctx, round)
		}
		if old := m.selfProbe.Swap(new(t.state)); !slices.Equal(old.working, t.state.working) {
			m.Reports.RequestRenewal()
		}
		if !task.AwaitNextPeriod(ctx, interval) {
			return nil
		}
	}
}

// concludeRound judges a round, updates t.state, and reports the faults.
func (t *selfTester) concludeRound(ctx context.Context, round []observation) {
	usesIPVS := t.Settings.Start.UsesIPVS
	wasReady := t.wasReady.Load()
	var others otherRoutes
	if slices.ContainsFunc(round, func(o observation) bool { return !o.hasPassed }) {
		t.Handshakes.WatchClosely()
		others = t.surveyOthers(ctx)
	}
	// A starting director has no clients that a tracker's patience could spare.
	areTrackersDeciding := func(since time.Time) bool { return wasReady && !usesIPVS && t.AreTrackersDeciding(since) }
	j := t.services.judge(time.Now(), round, others, areTrackersDeciding)
	t.noteAcceptedProbes()

	failing := describeFailures(j.failing, usesIPVS)
	isDecided := !j.hasDoubts && (len(j.unused) == 0 || !t.awaitsReports(others))
	t.state.failure = ""
	switch {
	case t.loadShareSettings().ProbeMode == settings.ProbeAndReportOnly:
		isDecided = true
	case !failing.IsActive():
	case !wasReady:
		// A director that has never served need not prove itself for long.
		failing.JoinRule = fault.JoinIfAlone
		t.state.failure = failing.Message
	case failing.Source == fault.SourceListener:
		// A listener that is back is a fact too, so no wait follows.
		failing.Harm = fault.HarmTotal
	default:
		failing.Harm = fault.HarmLasting
	}
	t.reportFaults(ctx, [...]fault.Fault{failing, describeUnused(j.unused), describeOutranked(j.outranked)})
	t.state.isDecided = t.state.isDecided || isDecided
	t.state.view = describeView(round, j)
	if !usesIPVS {
		t.state.working = j.working
	}
}

// awaitsReports reports whether a starting director may yet learn of a better one.
func (t *selfTester) awaitsReports(others otherRoutes) bool {
	lacksReports := others.reported == 0 || others.unreported > 0
	return lacksReports && time.Since(t.startedAt) < reportsArriveWithin && !t.current.Load().isPreferred(time.Now())
}

func (t *selfTester) noteAcceptedProbes() {
	clients := t.Handshakes.Findings().FactsByService
	maps.DeleteFunc(t.isAccepted, func(service netip.AddrPort, isAccepted bool) bool {
		_, hasClients := clients[service]
		return !isAccepted || !hasClients
	})
	t.Handshakes.NoteAcceptedProbes(slices.Collect(maps.Keys(t.isAccepted)))
}

func (t *selfTester) reportFaults(ctx context.Context, faults [3]fault.Fault) {
	for i, f := range faults {
		old := t.reported[i]
		if f != old && f.IsActive() {
			t.Engine.SetFault(ctx, f)
		}
		// The old fault ends last, so that the director is not fit for a moment in between.
		if old.IsActive() && old.Source != f.Source {
			t.Engine.SetFault(ctx, fault.Fault{Source: old.Source, Subject: old.Subject})
		}
	}
	t.reported = faults
}

// describeView returns api.RouteStatus.Probe.
func describeView(round []observation, j judgement) string {
	isProbed := func(r *serviceRecord) bool { return r.target.IsValid() }
	isAnswered := func(o observation) bool { return o.target.IsValid() && o.hasPassed }
	switch {
	case len(j.outranked) > 0 || slices.ContainsFunc(j.failing, isProbed):
		return proberules.ViewSilent.String()
	case !j.hasDoubts && slices.ContainsFunc(round, isAnswered):
		return proberules.ViewServing.String()
	}
	return ""
}

// describeFailures returns the fault of some services, or the zero Fault. Missing listeners come first.
func describeFailures(records []*serviceRecord, usesIPVS bool) fault.Fault {
	var missing, unanswered []string
	for _, r := range records {
		if r.isListenerMissing() || !r.target.IsValid() {
			missing = append(missing, r.name)
		} else {
			unanswered = append(unanswered, r.target.String())
		}
	}
	switch {
	case len(missing) > 0:
		return prober.DescribeMissingListeners(missing)
	case len(unanswered) == 0:
		return fault.Fault{}
	}
	f := fault.Fault{
		Source: fault.SourceProbes, FailsClients: true, Impact: "its clients may get nothing",
		Message: "its own connections to " + fault.List(unanswered, len(unanswered)) + " are not answered",
		Remedy:  "start the server, or correct share.services or share.probe_ports",
	}
	if usesIPVS {
		f.Remedy = "look at the tunnel to the real servers, and at firewalls on the way there and back"
	}
	return f
}

func describeUnused(records []*serviceRecord) fault.Fault {
	f := describeFailures(records, false)
	f.Subject = "unused"
	f.Remedy = "start the server, or remove the service from share.services or share.probe_ports"
	// Nothing says that clients use a bare port of share.probe_ports that has never worked.
	f.FailsClients = slices.ContainsFunc(records, func(r *serviceRecord) bool { return strings.Contains(r.name, ":") })
	return f
}

func describeOutranked(records []*serviceRecord) fault.Fault {
	if len(records) == 0 {
		return fault.Fault{}
	}
	return fault.Fault{
		Source: fault.SourceProbes, Subject: "outranked", Impact: fault.ImpactOfBlockedProbes, Remedy: fault.RemedyForBlockedProbes,
		Message: "its own probes are blocked, while clients are answered",
	}
}

// ListProbeSources returns the addresses whose connections syncd need not mirror.
func (m *Mode) ListProbeSources() []netip.Addr { return m.selfProbe.Load().sources }
