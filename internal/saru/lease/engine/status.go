package engine

import (
	"cmp"
	"context"
	"time"

	"saru/internal/saru/api"
	"saru/internal/seal"
	"saru/membership"
)

// A StateReport is the engine's state, taken in one turn.
type StateReport struct {
	membership.Snapshot
	// AddrByNode has the IP address of each member.
	AddrByNode map[membership.NodeID]string
	LimitHits  LimitHitCounts
}

// Status fills in the engine's counters and warnings in st, and returns its state. After an
// error st must not be used.
func (e *Engine) Status(ctx context.Context, st *api.Status) (*StateReport, error) {
	return queryEngine(ctx, e, func(now time.Duration) *StateReport {
		snap, addrs := e.core.Snapshot(now), map[membership.NodeID]string{}
		for id, peer := range e.addrsByPeer {
			if peer.udpAddr.IsValid() {
				addrs[id] = e.identifyingAddr(peer).String()
			}
		}
		e.fillCounters(st, &snap)
		// The status shows the operator's weight, which servingWeight may have raised.
		snap.Members[0].Weight = min(snap.Members[0].Weight, int(e.weight))
		fit := e.faults.Fitness()
		if snap.State == membership.Joining {
			snap.Why = cmp.Or(e.firstJoinHoldReason(), fit.JoinDelayReason, e.pendingTrackerReason(), e.addressComparison.holdReason(), snap.Why)
			snap.Members[0].Why = snap.Why
		}
		if snap.Motive == membership.DeclaredDegraded {
			snap.Why = cmp.Or(fit.DegradedReason, "recovering from a fault that has ended")
			snap.Members[0].Why = snap.Why
		}
		st.RejectedPeers = e.rejectedPeers.recent(now)
		return &StateReport{snap, addrs, LimitHitCounts{e.lateAddressConflicts, e.dropCountByError[seal.ErrTooManySenders], e.rejectedPeers.unreportedMessages}}
	})
}

func (e *Engine) fillCounters(st *api.Status, snap *membership.Snapshot) {
	st.Engine = api.EngineStatus{
		LastHeartbeatNumber: snap.N, MaxTickDelayMS: api.Milliseconds(e.maxTickDelay), BackupThreadTurns: e.backupThreadTurns, HasRealtimePriority: e.realtimeRefusalReason == "",
		LeaseArmErrors: e.leaseArmErrors, LeaseConfirmErrors: e.leaseConfirmErrors, DroppedMessagesByReason: map[string]uint64{},
	}
	for err, n := range e.dropCountByError {
		st.Engine.DroppedMessagesByReason[err.Error()] = n
	}
	for _, p := range e.heartbeatPaths {
		st.HeartbeatPaths = append(st.HeartbeatPaths, api.HeartbeatPathStatus{Name: p.Name, MessagesSent: p.MessagesSent, SendFailures: p.SendFailures, MessagesReceived: p.MessagesReceived, MessagesRefused: p.MessagesRefused})
	}
	st.ProtocolStats, st.LANFaults = snap.Stats, e.faults.Warnings()
	if e.keeper != nil {
		e.keeper.fillStatus(&st.Share)
	}
	if e.applier != nil {
		st.Filter.TimesReplaced = e.applier.filterReplacements
	}
}

// LimitHitCounts counts how often other hosts have hit each of the engine's limits.
type LimitHitCounts struct{ LateAddressConflicts, UnknownSenderDrops, UnreportedRejections uint64 }
