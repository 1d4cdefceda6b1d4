package engine

import (
	"cmp"
	"context"
	"time"

	"saru/internal/saru/api"
	"saru/internal/seal"
	"saru/membership"
)

// A Report is the engine's state, taken in one turn.
type Report struct {
	membership.Snapshot
	// Addrs has the IP address of each member.
	Addrs   map[membership.NodeID]string
	Limited LimitCounts
}

// Status fills in the engine's counters and warnings in st, and returns its state. After an
// error st must not be used.
func (e *Engine) Status(ctx context.Context, st *api.Status) (*Report, error) {
	return query(ctx, e, func(now time.Duration) *Report {
		snap, addrs := e.core.Snapshot(now), map[membership.NodeID]string{}
		for id, peer := range e.peers {
			if peer.addr.IsValid() {
				addrs[id] = peer.addr.Addr().String()
			}
		}
		e.fillCounters(st, &snap)
		fit := e.faults.Fitness()
		if snap.State == membership.Joining {
			snap.Why = cmp.Or(fit.JoinReason, snap.Why)
			snap.Members[0].Why = snap.Why
		}
		if snap.Why == selfDegradedReason {
			snap.Why = cmp.Or(fit.Reason, snap.Why)
		}
		st.Foreigners = e.rejectedPeers.recent(now)
		return &Report{snap, addrs, LimitCounts{e.lateConflicts, e.drops[seal.ErrTooManySenders], e.rejectedPeers.unreported}}
	})
}

func (e *Engine) fillCounters(st *api.Status, snap *membership.Snapshot) {
	st.Engine = api.EngineStatus{
		Heartbeat: snap.N, WorstTickMS: api.Milliseconds(e.worstTickDelay), StandInTurns: e.backupTurns, Realtime: e.realtimeFailure == "",
		ArmErrors: e.armErrors, ConfirmErrors: e.confirmErrors, Drops: map[string]uint64{},
	}
	for err, n := range e.drops {
		st.Engine.Drops[err.Error()] = n
	}
	for _, p := range e.paths {
		st.Paths = append(st.Paths, api.PathStatus{Name: p.Name, Sent: p.Sent, Unsent: p.Unsent, Received: p.Received, Refused: p.Refused})
	}
	st.Protocol, st.LAN = snap.Stats, e.faults.Warnings()
	if e.applier != nil {
		st.Filter.Resets = e.applier.filterResets
	}
}

// LimitCounts counts how often other hosts have hit each of the engine's limits.
type LimitCounts struct{ StartDelay, UnknownSenders, Rejections uint64 }
