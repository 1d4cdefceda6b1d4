package prober

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"saru/internal/daemon/eventlog"
	"saru/internal/saru/fault"
	"saru/internal/saru/fitness/proberules"
)

// updateAllowance applies this director's assessment on each path, in the active modes.
func (m *Monitor) updateAllowance(ctx context.Context, own []proberules.Assessment) error {
	// Remember the path on which this director failed. It regains its buckets only once probes
	// succeed on that same path.
	if i := slices.IndexFunc(own, func(f proberules.Assessment) bool { return f.IsAtFault }); i >= 0 {
		m.faultyPathIndex = i
		m.failedServices = m.paths[i].describeServices(own[i].FailedServices)
	} else {
		m.blamelessAt = time.Now()
	}
	a := own[m.faultyPathIndex]
	if m.server.leavesClients || a.IsAtFault && m.awaitsTrackers(a.View, m.blamelessAt.Add(-proberules.ServerRestartTime)) {
		m.excusedAt = m.now()
	}
	if m.allowance == proberules.FullShare && m.isStillExcused() {
		a.IsAtFault = false
	}
	// The listener's return shows a repair, so a missing one needs no trial.
	if !m.mayGiveShareAway.Load() || m.server.leavesClients {
		m.breaker = proberules.CircuitBreaker{}
		a = proberules.Assessment{}
	}
	return m.setAllowance(ctx, m.breaker.Update(m.now(), a))
}

// isStillExcused reports whether the reports may still show failures from before excusedAt.
func (m *Monitor) isStillExcused() bool {
	return m.now()-m.excusedAt < proberules.StaleViewTime+2*m.paths[0].scheduler.ProbeInterval()
}

// mayLoseShareSoon reports whether the next reports may take this director's share away.
func (m *Monitor) mayLoseShareSoon(own pathAssessment) bool {
	switch {
	case !m.mayGiveShareAway.Load():
		return false
	case own.IsAtFault:
		return true
	case own.View >= proberules.ViewDoubtful:
		return own.path.scheduler.IsHurried(m.now())
	}
	return false
}

// setAllowance changes how much of its share this director may have.
func (m *Monitor) setAllowance(ctx context.Context, allowance proberules.ShareAllowance) error {
	if allowance == m.allowance {
		return nil
	}
	m.allowance = allowance
	text := map[proberules.ShareAllowance]string{
		proberules.NoShare:    "gives its share to other directors, since clients get nothing through it",
		proberules.TrialShare: "takes a few buckets, to see whether clients are answered again",
		proberules.FullShare:  "takes its whole share again",
	}[allowance]
	level := slog.LevelInfo
	if allowance == proberules.NoShare {
		level = slog.LevelWarn
	}
	m.log.Log(ctx, level, "this director "+text)
	m.cfg.Events.Add(eventlog.Event{Kind: eventlog.KindClientService, Code: eventlog.CodeOwnShare, Text: m.ownName + " " + text})
	m.cfg.Engine.SetFault(ctx, faultForAllowance(allowance, m.failedServices))
	costly, err := m.cfg.Engine.IsTrialCostly(ctx)
	if err == nil {
		m.breaker.IsTrialCostly = costly
	}
	return err
}

// faultForAllowance returns the fault that makes the engine give up all buckets for NoShare,
// or most for TrialShare. For FullShare it returns one that clears the fault. services is
// Monitor.failedServices.
func faultForAllowance(allowance proberules.ShareAllowance, services string) fault.Fault {
	f := fault.Fault{Source: fault.SourceProbes}
	switch allowance {
	case proberules.NoShare:
		f.Harm = fault.HarmTotal
		f.Message = "clients get nothing through it"
		if services != "" {
			f.Message = "clients of " + services + " get nothing through it"
		}
		f.Remedy = "look at its firewall, its links and its way to the servers"
	case proberules.TrialShare:
		f.Harm = fault.HarmPast
		f.Message = "clients got nothing through it, and it is on trial"
		f.Impact = "it has only a few clients"
		f.Remedy = "wait: it gets its part back if they are answered"
	}
	return f
}
