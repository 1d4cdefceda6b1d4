package routedmode

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"saru/internal/base/task"
	"saru/internal/saru/mode/drain"
	"saru/internal/saru/routedmode/advertise"
)

const (
	// drainPollInterval is how often a drain reads the packet counter.
	drainPollInterval = 100 * time.Millisecond
	// handOverInterval is the pause between two requests to syncd while the routers follow a drain.
	handOverInterval = 400 * time.Millisecond
)

// These errors explain why a drain has not finished. After all but the first the director stays drained.
var (
	errDrainCancelled  = errors.New("the drain was cancelled by 'saru undrain'")
	errLastDirector    = errors.New("drained, but packets still come: no other director is ready, so the routers go on using this one; make another one ready, or run 'saru undrain'")
	errOthersUnrouted  = errors.New("drained, but no other ready director has a BGP session; start their routing daemons, or run 'saru undrain'")
	errBalancerKeepsIt = errors.New("drained, but packets still come although /fit fails; the balancer may keep established connections on this director, see guide-clouds.md")
	errNoOtherRoute    = errors.New("drained, but packets still come, and no other director gets any; " + remedyForMissingRoute)
	errRoutersIgnoreIt = errors.New("drained, but packets still come; check that the routing daemon exports saru-last with a longer path ('saru routes'), and that the routers have a route to another director")
)

// Drain gives up the preferred route, and returns when the clients' packets have ended and the
// other directors have all connections, and this one is not elected. If the caller goes away, the
// director stays drained.
func (m *Mode) Drain(ctx context.Context) error {
	// Flows may move at once, so their connections go first.
	_ = m.handOver(ctx) // The last handover reports a failure that lasts.
	lasting := m.runningCtx
	if err := errors.Join(m.Engine.SetDrained(lasting, true), m.updateRoute(lasting)); err != nil {
		return err
	}
	if err := m.finishDrain(ctx); err != nil || !m.Settings.Start.ElectsOwner() {
		return err
	}
	// Without clients, the end of the packets does not show that the floating address has moved.
	if err := m.Engine.AwaitDrain(ctx); err != nil {
		return fmt.Errorf("this director is still elected: %w", err)
	}
	return nil
}

// Undrain ends a drain.
func (m *Mode) Undrain(ctx context.Context) error {
	return errors.Join(m.Engine.SetDrained(ctx, false), m.updateRoute(ctx))
}

// finishDrain waits for the end of the packets. Connections begin here until the routers have
// followed, so syncd is asked again and again to hand them over, and once more at the end.
func (m *Mode) finishDrain(ctx context.Context) error {
	waiting, stop := context.WithCancel(ctx)
	var requests sync.WaitGroup
	requests.Go(func() {
		for task.Pause(waiting, handOverInterval) {
			_ = m.handOver(waiting)
		}
	})
	err := m.awaitLastPacket(ctx)
	stop()
	requests.Wait()
	if handOverErr := m.handOver(ctx); err == nil && handOverErr != nil {
		return fmt.Errorf("drained, but the other directors may lack its connections: %w", handOverErr)
	}
	return err
}

func (m *Mode) awaitLastPacket(ctx context.Context) error {
	d := drain.Wait{BeganAt: time.Now(), Linger: m.loadSettings().Linger, IsStopping: m.isStopping.Load()}
	for task.Pause(ctx, drainPollInterval) {
		state := m.current.Load()
		if state.State != advertise.Drained {
			return errDrainCancelled
		}
		now, lastPacketAt, err := m.readTraffic()
		if err != nil {
			return fmt.Errorf("drained, but saru cannot tell whether packets still come: %w", err)
		}
		others := m.surveyOthers(ctx)
		own := m.loadSession()
		isLast := state.HasLastResort && others.ready == 0
		hasOnlySession := others.ready == 0 && others.unrouted > 0 && own.SpeaksBGP && !own.IsMissing
		family := m.findFamilyOfOwnSessions(own, others)
		d.SessionDelay = 0
		if hasOnlySession || family != "" {
			d.SessionDelay = advertise.SessionReportDelay
		}
		d.TrustedUntil = m.fitChecks.TrustedUntil()
		switch progress := d.Judge(now, lastPacketAt, isLast); {
		case progress == drain.IsComplete && hasOnlySession:
			return errOthersUnrouted
		case progress != drain.GoesOn && family != "":
			return fmt.Errorf("drained, but no other ready director has a BGP session for %s; repair their sessions, or run 'saru undrain'", family)
		case progress == drain.IsComplete:
			return nil
		case progress == drain.IsStuck && isLast:
			return errLastDirector
		case progress == drain.IsStuck && !own.SpeaksBGP && m.fitChecks.AreComing(now):
			return errBalancerKeepsIt
		case progress == drain.IsStuck && others.ready > 0 && others.clients == 0:
			return errNoOtherRoute
		case progress == drain.IsStuck:
			return errRoutersIgnoreIt
		}
	}
	return ctx.Err()
}

// handOver asks syncd to deliver all connections that it still holds back.
func (m *Mode) handOver(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, advertise.HandOverTimeout)
	defer cancel()
	return m.SyncdMonitor.HandOverConnections(ctx)
}

// handOverOnRequest hands the connections over whenever flows move without a drain of this
// director, until ctx ends. The route does not wait for that.
func (m *Mode) handOverOnRequest(ctx context.Context) error {
	for task.Await(ctx, m.handOverRequests) {
		limited, cancel := context.WithTimeout(ctx, advertise.HandOverTimeout)
		_ = m.SyncdMonitor.ShareConnections(limited) // The monitor of syncd reports its faults.
		cancel()
	}
	return nil
}

// drainBeforeStop waits for a request to stop saru, drains this director and withdraws its routes.
// Then it leaves the cluster, which stops the engine and so ends ctx.
func (m *Mode) drainBeforeStop(ctx context.Context) {
	defer m.leaveCluster()
	if !task.Await(ctx, m.stopRequested) || m.KeepsKernelStateAtExit {
		return
	}
	if state := m.current.Load(); !state.isPreferred(time.Now()) && !state.HasLastResort && !m.hasRecentPackets() {
		// No route may begin while the engine stops, or it would stay as after a crash.
		m.isStopping.Store(true)
		m.isWithdrawing.Store(true)
		return
	}
	// The default of TimeoutStopSec is shorter than a drain with a long share.route.linger.
	task.NotifySystemd(m.Log, slog.LevelWarn, fmt.Sprint("EXTEND_TIMEOUT_USEC=", (2*advertise.MaxDrainTime).Microseconds()))
	_ = m.handOver(ctx) // finishDrain reports a failure that lasts.
	m.isStopping.Store(true)
	// The protocol's drain moves an election, and with it a floating address.
	err := errors.Join(m.Engine.SetDrained(ctx, true), m.updateRoute(ctx))
	if err == nil {
		err = m.finishDrain(ctx)
	}
	m.isWithdrawing.Store(true)
	if m.updateRoute(ctx) == nil && errors.Is(err, errLastDirector) && m.surveyOthers(ctx).lastResorts > 0 {
		// The others are no better than this one, so its clients move only now.
		err = m.finishDrain(ctx)
	}
	if err != nil {
		m.Log.Warn("stopping before the drain is complete", "why", err)
	}
	// The routers may still follow the withdrawal if they use another director. A last director has no choice.
	if errors.Is(err, errNoOtherRoute) {
		m.stopError = fmt.Errorf("clients may be cut off: %w", err)
	}
}

// hasRecentPackets reports whether a client's packet has come within share.route.linger.
func (m *Mode) hasRecentPackets() bool {
	now, lastPacketAt, _ := m.readTraffic() // After an error packets count as recent.
	return now.Sub(lastPacketAt) <= m.loadSettings().Linger
}

// hasUndrainedRoute reports whether the director announces a route that no stop has withdrawn.
func (m *Mode) hasUndrainedRoute() bool {
	state := m.current.Load()
	return state != nil && !m.isWithdrawing.Load() && (state.HasLastResort || state.isPreferred(time.Now()))
}
