package engine

import (
	"context"
	"encoding/binary"
	"net/netip"
	"time"

	"saru/internal/filechange"
	"saru/internal/kernel/rawsys"
	"saru/internal/saru/lease/transport"
	"saru/membership"
)

// queueCall queues f to run in the next pass of the engine's loop. It blocks while the queue
// is full.
func (e *Engine) queueCall(ctx context.Context, f func(now time.Duration)) {
	select {
	case e.queuedCalls <- f:
		e.wake()
	case <-ctx.Done():
	}
}

// tryQueueCall is like post, but drops f if the queue is full.
func (e *Engine) tryQueueCall(f func(now time.Duration)) {
	select {
	case e.queuedCalls <- f:
		e.wake()
	default:
	}
}

func (e *Engine) wake() {
	var one [8]byte
	binary.NativeEndian.PutUint64(one[:], 1)
	// The write fails only if wake-ups are pending, so the engine runs anyway.
	_, _ = rawsys.Write(e.wakeFD, one[:])
}

// queueCallAndWait posts f, and waits until the engine has called it.
func (e *Engine) queueCallAndWait(ctx context.Context, f func(now time.Duration)) error {
	done := make(chan struct{})
	e.queueCall(ctx, func(now time.Duration) { f(now); close(done) })
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// WithCore calls f with the protocol's state machine, inside the engine's loop, and waits for
// it. f must not block or retain c.
func (e *Engine) WithCore(ctx context.Context, f func(c *membership.Core, now time.Duration)) error {
	return e.queueCallAndWait(ctx, func(now time.Duration) { f(e.core, now) })
}

// queryEngine runs f inside the engine's loop, and returns its result.
func queryEngine[T any](ctx context.Context, e *Engine, f func(now time.Duration) T) (zero T, err error) {
	var result T
	if err := e.queueCallAndWait(ctx, func(now time.Duration) { result = f(now) }); err != nil {
		// f may still run, so result must not be read.
		return zero, err
	}
	return result, nil
}

// Discovered records the address of a member's heartbeat socket.
func (e *Engine) Discovered(ctx context.Context, name string, at netip.AddrPort) {
	e.queueCall(ctx, func(time.Duration) {
		id := membership.ID(name)
		e.recordPeerAddr(id, at)
		if peer, known := e.addrsByPeer[id]; known {
			peer.addrText, peer.isGossiped = at.Addr().String(), true
			e.addrsByPeer[id] = peer
		}
	})
}

// NameConflict records another machine with this node's name. It never blocks.
func (e *Engine) NameConflict(at netip.AddrPort) {
	e.tryQueueCall(func(time.Duration) { e.rejectSender(nil, transport.Datagram{From: at}, "", reasonDuplicateName) })
}

// ReportAddressConflict records that another host claims a virtual address. It never blocks.
func (e *Engine) ReportAddressConflict() {
	e.tryQueueCall(e.noteAddressConflict)
}

// NotePingReply records that a ping node has answered.
func (e *Engine) NotePingReply(ctx context.Context) {
	e.queueCall(ctx, func(now time.Duration) { e.core.PingOK(now) })
}

// NoteUrgentPingReply records a reply to the ping that Config.OnPingNeeded asked for.
func (e *Engine) NoteUrgentPingReply(ctx context.Context, n uint64) {
	e.queueCall(ctx, func(now time.Duration) { e.core.Pinged(now, n) })
}

// SetPingResult records how many ping nodes answer.
func (e *Engine) SetPingResult(ctx context.Context, r filechange.PingResult) {
	e.queueCall(ctx, func(now time.Duration) {
		filechange.Of(e.core).Pings.Record(r)
		e.core.SetReach(now, r.Reached)
	})
}

// CountDroppedMessages counts n messages that another socket dropped, for the status.
func (e *Engine) CountDroppedMessages(ctx context.Context, why error, n uint64) {
	e.queueCall(ctx, func(time.Duration) { e.dropCountByError[why] += n })
}
