package engine

import (
	"context"
	"slices"
	"time"

	"saru/internal/daemon/eventlog"
	"saru/internal/saru/fault"
	"saru/membership"
)

// bucketsDuringTrial is about how many buckets a director gets after an outage, to test
// whether it serves clients again. The number is small, because connections in these buckets
// may fail.
const bucketsDuringTrial = 2

// SetFault records a fault of this director, or clears it if f has no message. The effect
// on the share, the status and the events follow from f: see package fault.
func (e *Engine) SetFault(ctx context.Context, f fault.Fault) {
	e.queueCall(ctx, func(now time.Duration) { e.setFault(now, f) })
}

func (e *Engine) setFault(now time.Duration, f fault.Fault) {
	previous := e.faults.Set(e.startedAt.Add(now), f)
	e.logFault(previous, f)
	if f.Effect() == fault.EffectCloseShare || previous.Effect() == fault.EffectCloseShare {
		e.updateShareClosure(now)
		e.updateMustStayClosed()
	}
	if f.Degrades() || previous.Degrades() {
		e.advertiseFitness(now)
	}
	// The core may not join the cluster before syncd was polled once. Its state is reported after
	// every poll, so the join rules of other faults end within a second.
	if f.Source == fault.SourceSyncdState {
		e.wasSyncdPolled = true
	}
	if f.Source == fault.SourceSyncdState || f.JoinRule > previous.JoinRule {
		e.updateJoinGate(now)
	}
}

// eventKindByDaemonSource has the kind of event for the warnings that concern syncd, checkd,
// the table in IPVS and the fast path.
var eventKindByDaemonSource = map[fault.Source]string{
	fault.SourceSyncd: eventlog.KindSyncd, fault.SourceSyncdPeers: eventlog.KindSyncd,
	fault.SourceCheckd: eventlog.KindCheckd, fault.SourceCheckdState: eventlog.KindCheckd,
	fault.SourceUnverifiedServers: eventlog.KindCheckd,
	fault.SourceCheckdHealth:      eventlog.KindCheckd, fault.SourceCheckdFiles: eventlog.KindCheckd, fault.SourceCheckdPeers: eventlog.KindCheckd,
	fault.SourceServices: eventlog.KindClientService, fault.SourceRealServers: eventlog.KindClientService,
	fault.SourceProbes: eventlog.KindClientService, fault.SourceRouters: eventlog.KindClientService,
	fault.SourceBGPSession: eventlog.KindClientService, fault.SourceHandshakes: eventlog.KindClientService,
	fault.SourceFastPath: eventlog.KindPacketFilter,
}

// logFault logs a new warning, or a new failure to restore kernel state, and records an event
// for it. Other faults need neither: they appear as the reason when the director's state
// changes. The lines of 'saru events' come from package faultlog instead.
func (e *Engine) logFault(previous, f fault.Fault) {
	note := func(kind, text string) {
		e.events.Add(eventlog.Event{Kind: kind, Fault: f.Source.String(), Text: text})
	}
	switch text := f.Text(); {
	case f.Source == fault.SourceKernelState:
		if f.IsActive() && text != previous.Text() {
			e.log.Warn("cannot restore kernel state", "fault", text)
			note(eventlog.KindKernelState, "cannot restore kernel state: "+text)
		}
	case f.Source == fault.SourceAddresses:
		if f.IsActive() && !f.IsHiddenFromStatus && text != previous.Text() {
			e.log.Warn(f.Impact + ": " + text)
			note(eventlog.KindSettings, f.Impact+": "+text)
		}
	case eventKindByDaemonSource[f.Source] != "":
		if f.IsWarning() && text != previous.Text() {
			e.log.Warn(text)
			note(eventKindByDaemonSource[f.Source], text)
		}
	case f.IsWarning() && !previous.IsActive():
		e.log.Warn("detected a fault", "fault", text)
		note(eventlog.KindLAN, text)
	}
}

// Faults returns this director's active faults.
func (e *Engine) Faults(ctx context.Context) ([]fault.Fault, error) {
	return queryEngine(ctx, e, func(time.Duration) []fault.Fault { return e.faults.All() })
}

// SetPolledFaults replaces the faults of the polled sources, and returns all active faults as of the
// same turn. Polled faults only warn, so nothing else follows from them.
func (e *Engine) SetPolledFaults(ctx context.Context, polled []fault.Fault) ([]fault.Fault, error) {
	return queryEngine(ctx, e, func(time.Duration) []fault.Fault {
		e.faults.ReplacePolled(polled)
		return e.faults.All()
	})
}

// SetWeight sets the weight that the operator asks for.
func (e *Engine) SetWeight(ctx context.Context, weight int) error {
	return e.queueCallAndWait(ctx, func(now time.Duration) {
		e.weight = uint16(weight)
		e.advertiseFitness(now)
	})
}

// updateShareClosure makes the protocol close all buckets while a fault has EffectCloseShare,
// and lets it reopen them afterwards. It changes nothing while the share is closed for a plan
// change.
func (e *Engine) updateShareClosure(now time.Duration) {
	if !e.isClosedForPlanChange {
		e.core.SetLink(now, !e.faults.Fitness().MustCloseShare)
	}
}

// advertiseFitness sets the weight and the degraded flag of this director's heartbeats.
func (e *Engine) advertiseFitness(now time.Duration) {
	fit := e.faults.Fitness()
	if fit.IsOnTrial {
		e.trialWeight = uint16(min(int(e.weight), weightForTrial(e.core.Snapshot(now).Members[1:], e.coreConfig.Buckets)))
	}
	weight, degraded := fit.AdvertisedWeight(e.servingWeight(), e.trialWeight, fit.IsOnTrial && e.hasHealthyPeer(now))
	e.core.SetWeight(now, weight)
	e.core.SetDegraded(now, degraded)
	// In mode routed no connection moves with a bucket.
	e.core.SetLacksConnections(now, e.syncdBarriers != nil && e.faults.Get(fault.SourceSyncd, "").IsActive())
}

// servingWeight returns the weight that this director advertises while it has no outage. A degraded
// director of weight 1 counts as serving nobody. In mode single the weight divides nothing, so
// the director can advertise more.
func (e *Engine) servingWeight() uint16 {
	if e.isSingleMode {
		return max(e.weight, 2)
	}
	return e.weight
}

func (e *Engine) hasHealthyPeer(now time.Duration) bool {
	return slices.ContainsFunc(e.core.Snapshot(now).Members[1:], isReadyDirector)
}

func isReadyDirector(m membership.MemberInfo) bool {
	return m.Role == "director" && m.State == membership.Ready.String()
}

// weightForTrial returns the weight that yields about bucketsDuringTrial buckets beside the peers.
// Only those that are ready count, since the others get no buckets.
func weightForTrial(peers []membership.MemberInfo, buckets int) int {
	peersWeight := 0
	for _, m := range peers {
		if isReadyDirector(m) {
			peersWeight += m.Weight
		}
	}
	return (bucketsDuringTrial*peersWeight + buckets - 1) / buckets
}

// IsTrialCostly reports whether the last trial after an outage gave this director more than a
// quarter of its normal weight, and so put many clients at risk. That happens with small
// weights, which cannot be divided any further.
func (e *Engine) IsTrialCostly(ctx context.Context) (bool, error) {
	return queryEngine(ctx, e, func(time.Duration) bool { return e.isTrialCostly() })
}

func (e *Engine) isTrialCostly() bool { return 4*e.trialWeight > e.weight }
