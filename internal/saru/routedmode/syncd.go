package routedmode

import (
	"context"
	"time"

	"saru/internal/base/task"
	"saru/internal/saru/host/services"
	"saru/internal/saru/mode/drain"
	"saru/internal/saru/routedmode/advertise"
)

// maxRestoreTime bounds the wait for the connections before a route begins, so that a peer that
// never confirms them cannot keep this director out.
const maxRestoreTime = 30 * time.Second

func (m *Mode) describeSyncd(now time.Time) advertise.SyncdState {
	monitor := m.SyncdMonitor
	switch poll := monitor.LastPoll(); {
	case poll.IsStopping:
		return advertise.SyncdStopping
	case poll.EndedAt.IsZero() || poll.IsSynced && now.Sub(poll.EndedAt) > maxSyncdPollAge:
		return advertise.SyncdUnasked
	case poll.IsSynced:
		return advertise.SyncdSynced
	case poll.IsAnswered:
		return advertise.SyncdUnsynced
	case monitor.IsExpected():
		return advertise.SyncdSilent
	case poll.IsDelayOver:
		return advertise.SyncdUnused
	}
	return advertise.SyncdAwaited
}

// canOthersServeMirroredFlows reports whether the flows would be better off at the other directors
// than at one without syncd. Without IPVS a move would end them.
func (m *Mode) canOthersServeMirroredFlows(ctx context.Context) bool {
	return m.Settings.Start.UsesIPVS && m.surveyOthers(ctx).withSyncd > 0
}

// watchSyncdExit decides on the route as soon as syncd dies, until ctx ends. The connections that
// began until the next poll would be lost.
func (m *Mode) watchSyncdExit(ctx context.Context) error {
	for m.SyncdMonitor.AwaitExit(ctx) && m.updateRoute(ctx) == nil {
	}
	return nil
}

// restoreConnections has syncd put the connections into IPVS on request, until ctx ends. A synced
// syncd keeps them in its mirror until it has seen their real servers.
func (m *Mode) restoreConnections(ctx context.Context) error {
	for task.Await(ctx, m.restoreRequests) {
		gaps := m.serviceGaps.Load()
		if gaps == m.restoredGaps.Load() {
			continue
		}
		limited, cancel := context.WithTimeout(ctx, maxRestoreTime)
		err := m.SyncdMonitor.AwaitPeersConnections(limited)
		cancel()
		if err != nil && ctx.Err() == nil {
			m.Log.Warn("IPVS may lack connections of the other directors", "err", err)
		}
		// The route must not wait for the next regular reading, which also logs an error.
		if all, err := services.ReadRoutedServices(); err == nil {
			m.followServices(all)
		}
		m.restoredGaps.Store(gaps)
	}
	return nil
}

// AwaitFlowsGone waits until the routers have moved the flows away from a stopping syncd, or until it
// is clear that they will not.
func (m *Mode) AwaitFlowsGone(ctx context.Context) {
	for requestedAt := time.Now(); m.canOthersServeMirroredFlows(ctx); {
		state := m.current.Load()
		now, lastPacketAt, err := m.readTraffic()
		d := drain.Wait{
			BeganAt: state.since, RequestedAt: requestedAt, Linger: m.loadSettings().Linger, IsStopping: true, TrustedUntil: m.fitChecks.TrustedUntil(),
		}
		// A floating address stays with the elected director, whatever its route is.
		isOver := state.State != advertise.Ready && d.Judge(now, lastPacketAt, m.Settings.Start.ElectsOwner()) != drain.GoesOn
		if err != nil || isOver || !task.Pause(ctx, drainPollInterval) {
			return
		}
	}
}
