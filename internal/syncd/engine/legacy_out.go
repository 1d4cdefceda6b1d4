package engine

import (
	"context"
	"time"

	"saru/conntable"
	"saru/internal/syncd/api"
	"saru/internal/syncd/source"
)

const (
	// Each legacySendInterval sends at most legacyUpdatesPerSend updates and legacyResendsPerSend repetitions.
	// By default the receiving kernel buffers 90 datagrams of 40 records, and it
	// gives no feedback.
	legacySendInterval   = 10 * time.Millisecond
	legacyUpdatesPerSend = 320
	legacyResendsPerSend = 50
)

// runSender sends local updates to legacy directors, at a limited rate. It also sends
// all our connections at start, and again periodically.
func (b *Bridge) runSender(ctx context.Context) error {
	tick := time.NewTicker(legacySendInterval)
	defer tick.Stop()
	w := legacyResender{b: b, nextPassAt: time.Now()}
	var refs, rest []conntable.Ref
	conns := make([]conntable.Connection, 0, legacyUpdatesPerSend+legacyResendsPerSend)
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
		if len(rest) == 0 {
			refs = b.e.toLegacy.take(refs)
			rest = refs
		}
		n := min(len(rest), legacyUpdatesPerSend)
		conns = b.appendQueued(rest[:n], conns[:0])
		rest = rest[n:]
		b.e.toLegacy.finish(n)
		conns = w.appendNext(conns)
		if len(conns) == 0 {
			continue
		}
		if _, err := b.link.Send(conns); err != nil {
			// The link counts the failure, and the next pass repeats the records.
			b.log.Debug("cannot send to legacy directors", "err", err)
		}
	}
}

// appendQueued appends the connections of refs to conns.
func (b *Bridge) appendQueued(refs []conntable.Ref, conns []conntable.Connection) []conntable.Connection {
	var r conntable.Record
	for _, ref := range refs {
		// Skip entries that a peer or a legacy director has updated since.
		if b.e.table.Take(ref, conntable.ToLegacy, &r) && r.Version.Node == b.e.self {
			if b.e.tracer.IsActive() {
				b.e.tracer.TraceOutgoing(api.PathToLegacy, &r)
			}
			conns = append(conns, connForLegacy(&r))
		}
	}
	return conns
}

// connForLegacy converts r for a legacy director. A deletion becomes a closed
// connection with a timeout of one second.
func connForLegacy(r *conntable.Record) conntable.Connection {
	c := connForKernel(r)
	if r.Deleted {
		c.Timeout = time.Second
		if !c.Template && c.Protocol == source.TCP {
			c.State, c.Flags = source.TCPClose, c.Flags|conntable.FlagInactive
		}
	}
	return c
}

// A legacyResender walks the mirror in small steps, and starts a new pass every Bridge.Resend.
type legacyResender struct {
	b *Bridge
	// nextPassAt is when the next pass may begin.
	nextPassAt time.Time
	inPass     bool
	cursor     conntable.Cursor
	recs       [legacyResendsPerSend]conntable.Record
}

// appendNext appends some connections of this director to conns.
func (w *legacyResender) appendNext(conns []conntable.Connection) []conntable.Connection {
	now := time.Now()
	if !w.inPass {
		if now.Before(w.nextPassAt) {
			return conns
		}
		w.inPass, w.nextPassAt, w.cursor = true, now.Add(w.b.Resend), conntable.Cursor{}
	}
	n := w.b.e.table.Walk(&w.cursor, nil, w.recs[:])
	if n == 0 {
		w.inPass = false
		w.b.resendPasses.Add(1)
		return conns
	}
	for i := range w.recs[:n] {
		if r := &w.recs[i]; w.b.shouldResend(r) {
			conns = append(conns, connForLegacy(r))
			w.b.resent.Add(1)
		}
	}
	return conns
}

// shouldResend reports whether this director should send r again. r must be this node's; a
// found entry counts only if a local packet created it. An entry in the second half of its
// timeout is not sent again: the legacy director may serve it by now, and its kernel adopts
// the timeout that we send, which for a template is the full one.
func (b *Bridge) shouldResend(r *conntable.Record) bool {
	if r.Deleted || r.Version.Node != b.e.self || isFoundVersion(r.Version) && r.Flags&conntable.FlagSync != 0 {
		return false
	}
	return r.Remaining > r.Timeout/2
}
