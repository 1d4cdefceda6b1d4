package prober

import (
	"context"
	"log/slog"
	"net/netip"
	"slices"
	"time"

	"saru/internal/daemon/eventlog"
	"saru/internal/saru/fault"
	"saru/internal/saru/fitness/proberules"
	"saru/internal/saru/verdict"
)

// A director that loses the share twice within repeatedLossWithin does not take it back.
const repeatedLossWithin = 10 * time.Minute

// An ownership is this director's state in mode single.
type ownership struct {
	breaker proberules.SingleModeBreaker
	// state is the one in effect.
	state proberules.OwnerState
	// missing has the services that had no listener when this director last failed as the owner.
	missing []string
	// answeredPaths is proberules.Notice.AnsweredPaths. All directors remember it, so it outlasts a restart.
	answeredPaths uint8
	// mayRepeatUntil is until when a further loss of the share counts as a repeated one. isRepeated means that it was.
	mayRepeatUntil time.Duration
	isRepeated     bool
}

// updateOwnerState applies the rules of proberules.SingleModeBreaker to this director.
func (m *Monitor) updateOwnerState(ctx context.Context, reportSets map[string]reportSet) error {
	o := &m.ownership
	state, mustNotFailBack := o.breaker.Update(m.now(), m.gatherOwnerInput(reportSets))
	if !m.mayGiveShareAway.Load() {
		o.breaker = proberules.SingleModeBreaker{}
		state = proberules.OwnerFit
		mustNotFailBack = false
	}
	// A server that keeps crashing would otherwise pass the share to and fro.
	isComingBack := m.allowance == proberules.NoShare && !m.server.leavesClients && state == proberules.OwnerFit
	if mustNotFailBack || isComingBack && o.isRepeated {
		if err := m.cfg.Engine.PreventFailback(ctx); err != nil {
			return err
		}
	}
	previous := o.state
	o.state = state
	switch {
	case state == proberules.OwnerFit:
		o.missing = nil
	case state == proberules.OwnerFailed && previous != state:
		o.missing = m.server.Missing
	}
	var missing []string
	if state == proberules.OwnerFailed {
		missing = o.missing
	}
	m.reportServer(ctx, missing)
	if state != previous {
		m.cfg.Engine.SetFault(ctx, m.describeOwnerFault())
	}
	m.announceAllowance(ctx)
	return nil
}

func (m *Monitor) gatherOwnerInput(reportSets map[string]reportSet) proberules.OwnerInput {
	o := &m.ownership
	in := proberules.OwnerInput{IsOwner: m.hasClients()}
	in.IsServerBack = len(o.missing) > 0 && m.server.observer.AreServersBack(o.missing)
	for name, set := range reportSets {
		o.answeredPaths |= set.notes.notice.AnsweredPaths
		if m.bucketHistoryByDirector[name] == nil || m.bucketHistoryByDirector[name].openNow.Empty() {
			continue
		}
		in.DoesOwnerFail = set.notes.notice.State == proberules.OwnerFailed
		// A standby would use the same router, so only the direct paths count.
		for i, p := range m.listDirectPaths() {
			view := proberules.Assess(name, p.reportByDirector).View
			if view == proberules.ViewServing {
				in.IsOwnerAnswered = true
				o.answeredPaths |= 1 << i
			}
			// A refusal may only mean that the owner's server is still starting.
			isUnanswered := view == proberules.ViewSilent || view == proberules.ViewNoRealServer
			in.DoesOwnerFail = in.DoesOwnerFail || isUnanswered && o.answeredPaths&(1<<i) != 0
		}
	}
	in.IsOwnerAnswered = in.IsOwnerAnswered && !in.DoesOwnerFail
	lacksServer := m.server.MayPeerBeBetter && !m.server.IsWorseThanPeer && !m.areTrackersDecidingOnServer()
	view, since, servesNobody := m.findOwnerFailure()
	if !in.IsOwner || m.cfg.Programs.IsStarting() || servesNobody && m.isFailureExplained(view, since, reportSets) {
		m.excusedAt = m.now()
	}
	// Health checks are slower than probes, so the standby may be about to miss the real servers too.
	awaitsHealthChecks := m.settings.UsesIPVS && view == proberules.ViewNoRealServer && time.Since(since) < proberules.HealthCheckTime
	failsByItself := servesNobody && !awaitsHealthChecks && !m.isStillExcused()
	in.ShouldTryStandby = in.IsOwner && (lacksServer || failsByItself)
	return in
}

// findOwnerFailure reports whether probes that once worked fail through this director, and clients come
// in vain. It also returns how the probes fail, and since when.
func (m *Monitor) findOwnerFailure() (_ proberules.View, since time.Time, servesNobody bool) {
	for _, p := range m.listDirectPaths() {
		if p.clients.areServed {
			return 0, since, false
		}
	}
	findings := m.cfg.Handshakes.Findings()
	isNamed := func(service netip.AddrPort) bool { return m.settings.UsesIPVS || service.Port() != 0 }
	servedAt := findings.SumUp(isNamed).ServedAt
	for i, p := range m.listDirectPaths() {
		// An owner is at fault by comparison if only a standby hears the LAN's hosts.
		if a := proberules.Assess(m.ownName, p.reportByDirector); a.IsAtFault || m.failsAllServices(i, a.View) {
			return a.View, p.clients.check.FailingSince, true
		}
		for _, service := range m.listUnansweredServices(p) {
			// A move would also end the connections of all other services.
			since = p.clients.checkByService[service.addr].FailingSince
			if service.wasEverAnswered && findings.FactsByService[service.addr].DoClientsFail && servedAt.Before(since) {
				return proberules.ViewNoRealServer, since, true
			}
		}
	}
	return 0, since, false
}

// failsAllServices reports whether probes and clients both fail on the path with that index.
func (m *Monitor) failsAllServices(index int, view proberules.View) bool {
	p := m.paths[index]
	paths := m.ownership.answeredPaths
	// A firewall may keep only the probes out. But an owner that refuses them everywhere has no server.
	hasWorked := paths&(1<<index) != 0 || paths == 0 && view == proberules.ViewRefusing
	return view.IsFinal() && hasWorked && p.clients.doFail
}

// isFailureExplained reports whether failed probes have a cause that a standby may share, or on which
// the trackers or the listeners decide.
func (m *Monitor) isFailureExplained(view proberules.View, since time.Time, reportSets map[string]reportSet) bool {
	switch {
	case m.isOverloaded, m.awaitsTrackers(view, since):
		return true
	case view == proberules.ViewRefusing && m.server.HasAbsent:
		return true
	}
	for name, set := range reportSets {
		sharesCause := view == proberules.ViewNoRealServer && lacksRealServers(m.cfg.ReportOf(name))
		if name != m.ownName && set.notes.notice.State != proberules.OwnerServerDown && !sharesCause {
			return false
		}
	}
	return true
}

// lacksRealServers reports whether a director's health checks find some service without a working server.
func lacksRealServers(r *verdict.Report) bool {
	return r != nil && slices.ContainsFunc(r.Problems, func(p verdict.Problem) bool {
		return p.Kind == fault.SourceServices.String() || p.Kind == fault.SourceIPVS.String()
	})
}

// announceAllowance reports that this director has ceased to stand by, or does so again.
func (m *Monitor) announceAllowance(ctx context.Context) {
	allowance, level, text := proberules.NoShare, slog.LevelWarn, "gives its share to other directors, since clients get nothing through it"
	switch {
	case m.server.leavesClients:
		text = "leaves the share to other directors, since its server does not listen"
	case m.ownership.state != proberules.OwnerFailed:
		allowance, level, text = proberules.FullShare, slog.LevelInfo, "stands by again"
	}
	if allowance != m.allowance {
		if o := &m.ownership; allowance == proberules.NoShare {
			o.isRepeated = m.hasClients() && m.now() < o.mayRepeatUntil
			if m.hasClients() {
				o.mayRepeatUntil = m.now() + repeatedLossWithin
			}
		}
		m.allowance = allowance
		m.log.Log(ctx, level, "this director "+text)
		m.cfg.Events.Add(eventlog.Event{Kind: eventlog.KindClientService, Code: eventlog.CodeOwnShare, Text: m.ownName + " " + text})
	}
}

// describeOwnerFault returns the fault of the state in effect. A missing listener has a fault of its own.
func (m *Monitor) describeOwnerFault() fault.Fault {
	f := fault.Fault{Source: fault.SourceProbes}
	suspects := "its firewall, its links and the server that runs there"
	if m.settings.UsesIPVS {
		suspects = "its firewall, its links and its way to the real servers"
	}
	switch o := &m.ownership; {
	case o.state == proberules.OwnerFailed && len(o.missing) == 0:
		f.Harm = fault.HarmTotal
		f.Message = "clients get nothing through it"
		f.Remedy = "look at " + suspects
	case o.state == proberules.OwnerUnproven:
		f.Impact = "a failover may not work"
		f.Message = "clients got nothing through it when it last had the share"
		f.Remedy = "look at " + suspects + ", then try it with 'saru move', or restart saru there"
	}
	return f
}
