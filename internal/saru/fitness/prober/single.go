package prober

import (
	"context"
	"fmt"
	"log/slog"
	"slices"

	"saru/internal/daemon/eventlog"
	"saru/internal/saru/fault"
	"saru/internal/saru/fitness/proberules"
	"saru/membership"
)

// An OwnerEngine is what a Monitor needs of the engine in mode single. *engine.Engine is one.
type OwnerEngine interface {
	Snapshot(ctx context.Context) (membership.Snapshot, error)
	Faults(ctx context.Context) ([]fault.Fault, error)
	PreventFailback(ctx context.Context) error
}

// A ServerStarter runs the operator's programs, which may start the server that clients call.
// *notify.Notifier is one.
type ServerStarter interface {
	MayStartServer() bool
	HasOnlyResources() bool
	IsStarting() bool
	RunsNoServer() bool
}

// updateOwnerState applies the rules of proberules.SingleModeBreaker to this director.
func (m *Monitor) updateOwnerState(ctx context.Context, reportSets map[string]reportSet) error {
	in, err := m.gatherSingleModeInput(ctx, reportSets)
	if err != nil {
		return err
	}
	state, mustNotFailBack := m.singleModeBreaker.Update(m.now(), in)
	if !m.mayGiveShareAway.Load() {
		m.singleModeBreaker = proberules.SingleModeBreaker{}
		state = proberules.OwnerFit
		mustNotFailBack = false
	}
	if mustNotFailBack {
		if err := m.cfg.OwnerEngine.PreventFailback(ctx); err != nil {
			return err
		}
	}
	if state == m.ownerState {
		return nil
	}
	if allowance := state.Allowance(); allowance != m.allowance {
		m.allowance = allowance
		m.logOwnerState(ctx, state)
	}
	// The new fault comes first, so that the director is not fit for a moment in between.
	previous := m.faultForOwnerState(m.ownerState)
	next := m.faultForOwnerState(state)
	m.cfg.Engine.SetFault(ctx, next)
	if previous.Source != next.Source {
		m.cfg.Engine.SetFault(ctx, fault.Fault{Source: previous.Source})
	}
	if state == proberules.OwnerFailed {
		m.firewall.remember()
	}
	m.ownerState = state
	return nil
}

func (m *Monitor) gatherSingleModeInput(ctx context.Context, reportSets map[string]reportSet) (in proberules.SingleModeInput, err error) {
	snap, err := m.cfg.OwnerEngine.Snapshot(ctx)
	if err != nil {
		return in, err
	}
	faults, err := m.cfg.OwnerEngine.Faults(ctx)
	if err != nil {
		return in, err
	}
	in = proberules.SingleModeInput{
		Name: m.ownName, ReportsByPath: make([]map[string]proberules.Report, len(m.paths)), Server: m.namedServer(),
		HasFirewallChanged: m.ownerState == proberules.OwnerUnproven && m.firewall.hasChanged(m.now()),
		HasOtherFault: slices.ContainsFunc(faults, func(f fault.Fault) bool {
			return f.Source != fault.SourceProbes && f.Source != fault.SourceListener && f.Effect() != fault.EffectWarn
		}),
	}
	areClientsServed := false
	for i, p := range m.paths {
		in.ProbeInterval = p.scheduler.ProbeInterval()
		if !p.isViaRouter {
			in.ReportsByPath[i] = p.reportByDirector
			in.DoFailuresCount = in.DoFailuresCount || p.clients.MovesClients()
			areClientsServed = areClientsServed || p.clients.AreClientsServed
		}
	}
	// A move would also end the connections of the other address family.
	in.DoFailuresCount = in.DoFailuresCount && !areClientsServed
	for _, d := range snap.Members {
		if d.Heard && d.Role == "director" {
			in.Directors = append(in.Directors, proberules.SingleModeDirector{
				Name: d.Name, HasShare: d.Open > 0, IsHealthy: d.State == membership.Ready.String(),
				// A director that serves no client announces the least weight.
				HasOutage: d.State == membership.Degraded.String() && d.Weight <= 1,
				Notice:    reportSets[d.Name].notes.notice,
			})
		}
	}
	return in, nil
}

// logOwnerState reports that this director has ceased to stand by, or does so again.
func (m *Monitor) logOwnerState(ctx context.Context, state proberules.OwnerState) {
	level, text := slog.LevelInfo, "stands by again"
	switch state {
	case proberules.OwnerServerDown:
		level = slog.LevelWarn
		text = "leaves the share to other directors, since its server does not listen"
	case proberules.OwnerFailed:
		level = slog.LevelWarn
		text = "gives its share to other directors, since clients get nothing through it"
	}
	m.log.Log(ctx, level, "this director "+text)
	m.cfg.Events.Add(eventlog.Event{Kind: eventlog.KindClientService, Code: eventlog.CodeOwnShare, Text: m.ownName + " " + text})
}

// faultForOwnerState returns the fault of a director in that state. For proberules.OwnerFit it
// returns one that clears the fault.
func (m *Monitor) faultForOwnerState(state proberules.OwnerState) fault.Fault {
	f := fault.Fault{Source: fault.SourceProbes, Harm: fault.HarmTotal}
	suspects := "its firewall, its links and the server that runs there"
	if m.settings.UsesIPVS {
		suspects = "its firewall, its links and its way to the real servers"
	}
	switch state {
	case proberules.OwnerServerDown:
		f.Source = fault.SourceListener
		describeMissingListener(&f, m.settings.ProbePorts)
	case proberules.OwnerFailed:
		f.Message = "clients get nothing through it"
		f.Remedy = "look at " + suspects
		if m.singleModeBreaker.HasFailedWithoutListener() {
			describeMissingListener(&f, m.settings.ProbePorts)
		}
	case proberules.OwnerUnproven:
		f.Harm = fault.HarmUnproven
		f.Impact = "a failover may not work"
		f.Message = "clients got nothing through it when it last had the share"
		f.Remedy = "look at " + suspects + ", then try it with 'saru move'"
	}
	return f
}

// describeMissingListener makes f say that no server listens on any of the ports.
func describeMissingListener(f *fault.Fault, ports []uint16) {
	f.Impact = "clients that reach it are refused"
	f.FailsClients = true
	f.Message = "no server listens on its TCP port " + listPorts(ports)
	f.Remedy = "start the server on that director"
}

func listPorts(ports []uint16) string {
	var texts []string
	for _, port := range ports {
		texts = append(texts, fmt.Sprint(port))
	}
	return fault.List(texts, len(texts))
}
