package engine

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"time"

	"saru/internal/rawsys"
	"saru/internal/saru/local"
	"saru/internal/saru/transport"
	"saru/membership"
)

// leaveWithin bounds how long a stop may take to give the share away: the core's
// own limit, plus time to close.
const leaveWithin = membership.DefaultLeaveWithin + 2*time.Second

// Ready is closed when the engine starts to take turns.
func (e *Engine) Ready() <-chan struct{} { return e.up }

func (e *Engine) String() string { return "engine" }

// Run drives the protocol until e.leave ends and the share is given away, or
// ctx ends.
func (e *Engine) Run(ctx context.Context) error {
	if e.wantsRealtime {
		e.realtime = raisePriority()
	}
	if e.realtime != "" {
		e.log.Warn("the engine has no real-time priority, so high load can cause a false failover", "why", e.realtime)
	}
	stop := context.AfterFunc(ctx, e.wake)
	defer stop()
	stopLeave := context.AfterFunc(e.leave, e.wake)
	defer stopLeave()
	close(e.up)
	e.locked(func() {
		if e.nextTick = e.now(); e.realtime != "" {
			e.core.KeepLongLease()
		}
	})
	for ctx.Err() == nil {
		var gone bool
		var until time.Duration
		e.locked(func() {
			gone = e.leaving()
			until = min(e.nextTick, e.core.Next())
		})
		if gone {
			return nil
		}
		if err := e.poller.wait(e.now(), until); err != nil {
			return err
		}
		e.locked(e.turn)
		e.done.Add(1)
	}
	return nil
}

func (e *Engine) locked(f func()) {
	e.turns.Lock()
	defer e.turns.Unlock()
	f()
}

// leaving starts to give the share away once e.leave has ended. It reports whether
// the share is gone or the time for leaving is up.
func (e *Engine) leaving() (gone bool) {
	if e.leave.Err() != nil && e.deadline == 0 {
		e.deadline = e.now() + leaveWithin
		e.core.Leave(e.now())
		e.perform()
	}
	if e.deadline == 0 || e.core.Gone() {
		return e.deadline != 0
	}
	if e.now() <= e.deadline {
		return false
	}
	e.log.Warn("stopping before the share was confirmed closed", "waited", leaveWithin)
	return true
}

// turn drains the posted calls and the sockets, then runs the timers that are due
// (H2).
func (e *Engine) turn() {
	var count [8]byte
	_, _ = rawsys.Read(e.wakeFD, count[:]) // EAGAIN when nobody woke us
	for range cap(e.calls) {
		select {
		case f := <-e.calls:
			f(e.now())
			e.perform()
			continue
		default:
		}
		break
	}
	for _, p := range e.paths {
		for range transport.DrainLimit {
			b, from := p.Receive(e.in)
			if b == nil {
				break
			}
			p.Received++
			e.receive(p, b, from)
			e.perform()
		}
	}
	clock := time.Now()
	switch now := clock.Sub(e.start); {
	case now >= e.nextTick:
		e.worstTick = max(e.worstTick, now-e.nextTick)
		if e.sleep.SinceLastCall() > 0 {
			e.core.Suspended(now)
			e.perform()
		}
		e.core.Tick(now)
		e.nextTick = now + untilTick(clock, e.core.Interval())
		e.overdue.Set(e.nextTick - now + e.core.Interval()/4)
	case now >= e.core.Next():
		e.core.Wake(now)
	}
	e.perform()
	e.follow()
}

// perform executes the core's pending actions, in order.
func (e *Engine) perform() {
	for _, a := range e.core.Actions() {
		switch a.Kind {
		case membership.Arm:
			if e.filter == nil {
				continue
			}
			if err := e.arm(&a); err != nil {
				e.armErrors++
				if errors.Is(err, ErrFilterGone) {
					e.applier.verifySoon()
				}
			}
		case membership.Confirm:
			if e.filter == nil {
				continue
			}
			if err := e.confirm(&a); err != nil {
				e.confirmErrors++
			}
		case membership.Send:
			e.send(a.To, a.Message)
		case membership.Apply:
			e.apply(a)
		case membership.Enter:
			e.enter(a.Stage, a.N)
		case membership.Barrier:
			e.barrier(a)
		case membership.Ping:
			if e.onPing != nil {
				e.onPing(a.N)
			}
		case membership.Give:
			if e.barriers != nil {
				e.barriers.Handshakes()
			}
		}
	}
	for len(e.later) > 0 {
		f := e.later[0]
		e.later = e.later[1:]
		f(e.now())
		e.perform()
	}
}

// barrier asks syncd to catch up with a peer for a bucket move. The core gets the
// answer later, through BarrierDone.
func (e *Engine) barrier(a membership.Action) {
	if e.barriers == nil {
		e.later = append(e.later, func(now time.Duration) { e.core.BarrierDone(now, a.N) })
		return
	}
	e.barriers.Request(local.Barrier{Token: a.N, Peer: e.core.Name(a.To), Back: a.Back, Others: e.directorsBut(a.To)})
}

// directorsBut names the other running directors, except one. It omits former members,
// because a director that was renamed may still have its old name in syncd.
func (e *Engine) directorsBut(id membership.NodeID) (names []string) {
	for _, m := range e.core.Snapshot(e.now()).Members[1:] {
		if m.Node != id && m.Heard && m.Role == "director" && m.State != membership.Left.String() {
			names = append(names, m.Name)
		}
	}
	return names
}

func (e *Engine) apply(a membership.Action) {
	if e.applier == nil {
		e.later = append(e.later, func(now time.Duration) { e.core.Applied(now, a.Open, a.Rest, true) })
		return
	}
	e.applier.apply(applyRequest{a.Open, a.Rest, a.Gained})
}

// follow logs the core's events, and passes changes of master, holdings and peers to the
// rest of the daemon.
func (e *Engine) follow() {
	if e.followSpeaker() && e.onLead != nil {
		e.onLead()
	}
	if e.onHoldings != nil {
		e.holdings, e.lastHoldings = e.core.AppendHoldings(e.lastHoldings[:0]), e.holdings
		if !slices.Equal(e.holdings, e.lastHoldings) {
			e.onHoldings(e.holdings)
		}
	}
	if n := e.core.Punctual(); n != e.punctual && e.onPunctual != nil {
		e.punctual = n
		e.onPunctual(n)
	}
	happened := e.core.Events()
	for i := range happened {
		event := toLogEvent(&happened[i], e.faults.Fitness().Reason)
		level := slog.LevelInfo
		if happened[i].Trouble() {
			level = slog.LevelWarn
		}
		e.log.Log(context.Background(), level, event.Text, "kind", event.Kind)
		e.events.Add(event)
	}
}
