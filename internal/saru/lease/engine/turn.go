package engine

import (
	"context"
	"errors"
	"time"

	"saru/internal/kernel/rawsys"
	"saru/internal/kernel/revocation"
	"saru/internal/saru/host/daemons"
	"saru/internal/saru/lease/transport"
	"saru/internal/seal"
	"saru/membership"
)

// shutdownTimeout bounds how long a stopping engine may take to hand its buckets to other
// directors. It is the protocol's own limit for that, plus time to close the filter.
const shutdownTimeout = membership.DefaultLeaveWithin + 2*time.Second

// Ready is closed when the engine's loop starts.
func (e *Engine) Ready() <-chan struct{} { return e.ready }

func (e *Engine) String() string { return "engine" }

// Run runs the engine's loop until ctx ends. If the context that was passed to New ends first,
// Run hands this director's buckets to the others and then returns.
func (e *Engine) Run(ctx context.Context) error {
	if e.wantsRealtime {
		e.realtimeRefusalReason = enableRealtimePriority()
	}
	if e.realtimeRefusalReason != "" {
		e.log.Warn("the engine has no real-time priority, so high load can cause a false failover", "why", e.realtimeRefusalReason)
	}
	stop := context.AfterFunc(ctx, e.wake)
	defer stop()
	stopLeave := context.AfterFunc(e.shutdownCtx, e.wake)
	defer stopLeave()
	close(e.ready)
	e.withTurnLock(func() {
		e.nextTickAt = e.now()
		if e.realtimeRefusalReason != "" {
			e.core.KeepLongLease()
		}
	})
	for ctx.Err() == nil {
		var gone bool
		var until time.Duration
		e.withTurnLock(func() {
			gone = e.advanceShutdown()
			until = min(e.nextTickAt, e.core.NextWake(), e.revoker.dueAt())
		})
		if gone {
			return nil
		}
		if err := e.poller.wait(e.now(), until); err != nil {
			return err
		}
		e.withTurnLock(e.takeTurn)
		e.turnCount.Add(1)
		if e.wasRestored.Load() {
			return seal.ErrRestored
		}
	}
	return nil
}

func (e *Engine) withTurnLock(f func()) {
	e.turnMu.Lock()
	defer e.turnMu.Unlock()
	f()
}

// advanceShutdown starts to give the share away once shutdownCtx has ended. It reports whether the
// share is gone or the time for leaving is up.
func (e *Engine) advanceShutdown() (gone bool) {
	e.core.HoldLeave(e.isLeaveHeld.Load())
	if e.shutdownCtx.Err() != nil && e.shutdownDeadline == 0 {
		e.shutdownDeadline = e.now() + shutdownTimeout
		e.core.Leave(e.now())
		e.performActions()
	}
	if e.shutdownDeadline == 0 || e.core.HasLeft() {
		return e.shutdownDeadline != 0
	}
	if e.now() <= e.shutdownDeadline || e.waitsForResources() {
		return false
	}
	e.log.Warn("stopping before the share was confirmed closed", "waited", shutdownTimeout)
	return true
}

// takeTurn is one pass of the engine's loop. It runs the queued calls and reads the sockets
// before it runs the timers that are due (rule H2 of docs/internals/protocol.md).
func (e *Engine) takeTurn() {
	readable := e.poller.findReadable()
	hasRunCalls := e.runQueuedCalls(&readable)
	if hasRunCalls {
		readable = e.poller.findReadable()
	}
	// The sockets must be read after each heartbeat that a call or a message has caused (rule H3). The
	// core sends only a few between two ticks, so the loop ends.
	for e.drainSockets(&readable) {
		readable = e.poller.findReadable()
	}
	e.runTimers()
	if steps := e.core.StepCount(); hasRunCalls || steps != e.publishedStepCount {
		e.publishedStepCount = steps
		e.endFirstJoinHoldIfDue(e.now())
		e.endYieldIfDue(e.now())
		e.holdJoinForAddressComparison(e.now())
		e.publishCoreChanges()
	}
}

// runQueuedCalls runs the calls that other goroutines have queued, and reports whether there were
// any. It runs no more than fit into the queue, so that busy callers cannot delay a heartbeat.
func (e *Engine) runQueuedCalls(readable *readableFDs) (hasRun bool) {
	if readable.has(e.wakeFD) {
		var count [8]byte
		// The read only resets the descriptor.
		_, _ = rawsys.Read(e.wakeFD, count[:])
	}
	for range cap(e.queuedCalls) {
		select {
		case f := <-e.queuedCalls:
			f(e.now())
			e.performActions()
			hasRun = true
		default:
			return hasRun
		}
	}
	return hasRun
}

// drainSockets handles the waiting messages and replies, and reports whether that has caused a heartbeat.
func (e *Engine) drainSockets(readable *readableFDs) (hasSentHeartbeat bool) {
	before := e.lastArmedSeq
	for _, p := range e.heartbeatPaths {
		if !readable.has(p.FD) {
			continue
		}
		p.ReadWaiting(&e.batch, func(d transport.Datagram) {
			p.MessagesReceived++
			e.receive(p, d)
			e.performActions()
		})
	}
	e.readLinkReply(readable)
	return e.lastArmedSeq != before
}

func (e *Engine) runTimers() {
	clock := time.Now()
	e.revoker.sendIfDue(clock.Sub(e.startedAt))
	switch now := clock.Sub(e.startedAt); {
	case now >= e.nextTickAt:
		e.maxTickDelay = max(e.maxTickDelay, now-e.nextTickAt)
		if e.suspendClock.SuspendedSinceLastCall() > 0 {
			e.core.Suspended(now)
			e.performActions()
		}
		if e.linkChecker != nil {
			e.linkChecker.SendHeldRequest()
		}
		e.core.Tick(now)
		e.nextTickAt = now + timeUntilNextTick(clock, e.core.Interval())
		e.backupTakeoverDeadline.Set(e.nextTickAt - now + e.core.Interval()/4)
	case now >= e.core.NextWake():
		e.core.Wake(now)
	}
	e.performActions()
}

// performActions does the I/O that membership.Core has requested, in order: it sends messages,
// renews the lease, and starts changes of buckets.
func (e *Engine) performActions() {
	actions := e.core.Actions()
	isOutdated := false
	for i := range actions {
		// An action is too large to copy. The core reuses its memory, so a pending call must not keep a.
		a := &actions[i]
		switch a.Kind {
		case membership.Arm:
			e.lastArmedSeq = a.N
			if e.filter == nil {
				continue
			}
			if err := e.armLease(a); errors.Is(err, revocation.ErrRevoked) {
				isOutdated = e.closeAfterRevocation()
			} else if err != nil {
				e.leaseArmErrors++
				if errors.Is(err, ErrFilterGone) {
					e.applier.requestFilterCheck()
				}
			}
		case membership.Confirm:
			if e.filter == nil {
				continue
			}
			if err := e.confirmLease(a); err != nil {
				e.leaseConfirmErrors++
			}
		case membership.Send:
			if !isOutdated {
				e.send(a.To, a.Message, a.IsOnePath)
			}
		case membership.Apply:
			e.requestBucketChange(a)
		case membership.Enter:
			e.enterPlanChangeStage(a.Stage, a.N)
		case membership.Barrier:
			e.requestBarrier(a)
		case membership.Ping:
			if e.onPingNeeded != nil {
				e.onPingNeeded(a.N)
			}
		case membership.CheckLink:
			if e.linkChecker.Ask(e.core.Interval()) {
				e.pendingCoreCalls = append(e.pendingCoreCalls, e.core.NoteLinkReply)
			}
		case membership.AnnounceHalfOpen:
			if e.syncdBarriers != nil {
				e.syncdBarriers.AnnounceHalfOpenConns()
			}
		}
	}
	for len(e.pendingCoreCalls) > 0 {
		f := e.pendingCoreCalls[0]
		e.pendingCoreCalls = e.pendingCoreCalls[1:]
		f(e.now())
		e.performActions()
	}
}

// requestBarrier asks the local syncd to report when it is in sync with a peer, so that a
// bucket can move without losing connections. The core gets the answer later, through
// BarrierDone.
func (e *Engine) requestBarrier(a *membership.Action) {
	if e.syncdBarriers == nil {
		token := a.N
		e.pendingCoreCalls = append(e.pendingCoreCalls, func(now time.Duration) { e.core.BarrierDone(now, token) })
		return
	}
	e.syncdBarriers.Request(daemons.SyncBarrier{Token: a.N, Peer: e.core.Name(a.To), WaitsForPeerToCatchUp: a.Back, OtherDirectors: e.directorsExcept(a.To)})
}

// directorsExcept names the other running directors, except one. It omits former members,
// because a director that was renamed may still have its old name in syncd.
func (e *Engine) directorsExcept(id membership.NodeID) (names []string) {
	for _, m := range e.core.Snapshot(e.now()).Members[1:] {
		if m.Node != id && m.Heard && m.Role == "director" && m.State != membership.Left.String() {
			names = append(names, m.Name)
		}
	}
	return names
}

func (e *Engine) requestBucketChange(a *membership.Action) {
	if e.applier == nil {
		open, established := a.Open, a.Rest
		e.pendingCoreCalls = append(e.pendingCoreCalls, func(now time.Duration) { e.core.Applied(now, open, established, true) })
		return
	}
	if e.keeper != nil {
		// The applier must know where peers linger before it admits their packets.
		e.publishHoldings()
	}
	if !a.Gained.Empty() {
		e.revoker.revokeEndedLeases(e.now(), e.addrsByPeer)
	}
	e.applier.requestChange(bucketChange{a.Open, a.Rest, a.Gained})
}

// timeUntilNextTick returns the time from one tick to the next. Ticks fall on multiples of the
// interval by the wall clock. Directors with synchronised clocks thus tick together, and each
// wakes once for all heartbeats. Nothing else depends on that clock: whatever it shows, the
// result is between half an interval and a whole one.
func timeUntilNextTick(now time.Time, interval time.Duration) time.Duration {
	return max(interval/2, now.Truncate(interval).Add(interval).Sub(now))
}
