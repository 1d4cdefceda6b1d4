package engine

import (
	"context"
	"time"

	"saru/conntable"
	"saru/internal/syncd/api"
	"saru/internal/syncd/source"
)

const (
	// Each legacyTick sends at most legacyChunk updates and legacyAgain repetitions.
	// By default the receiving kernel buffers 90 datagrams of 40 records, and it
	// gives no feedback.
	legacyTick  = 10 * time.Millisecond
	legacyChunk = 320
	legacyAgain = 50
)

// send sends local updates to legacy directors, at a limited rate. It also sends
// all our connections at start, and again periodically.
func (b *Bridge) send(ctx context.Context) error {
	tick := time.NewTicker(legacyTick)
	defer tick.Stop()
	w := legacyWalk{b: b, next: time.Now()}
	var refs, rest []conntable.Ref
	conns := make([]conntable.Connection, 0, legacyChunk+legacyAgain)
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
		if len(rest) == 0 {
			refs = b.e.toLegacy.Swap(refs)
			rest = refs
		}
		n := min(len(rest), legacyChunk)
		conns = b.appendQueued(rest[:n], conns[:0])
		rest = rest[n:]
		b.e.toLegacy.Finish(n)
		conns = w.step(conns)
		if len(conns) == 0 {
			continue
		}
		if _, err := b.link.Send(conns); err != nil {
			b.log.Debug("cannot send to legacy directors", "err", err) // counted, and repeated later
		}
	}
}

// appendQueued appends the connections of refs to conns.
func (b *Bridge) appendQueued(refs []conntable.Ref, conns []conntable.Connection) []conntable.Connection {
	var r conntable.Record
	for _, ref := range refs {
		// Skip entries that a peer or a legacy director has updated since.
		if b.e.table.Take(ref, conntable.ToLegacy, &r) && r.Version.Node == b.e.self {
			if b.e.trace.On() {
				b.e.trace.Outgoing(api.PathToLegacy, &r)
			}
			conns = append(conns, forLegacy(&r))
		}
	}
	return conns
}

// forLegacy converts r for a legacy director. A deletion becomes a closed
// connection with a timeout of one second.
func forLegacy(r *conntable.Record) conntable.Connection {
	c := forKernel(r)
	if r.Deleted {
		c.Timeout = time.Second
		if !c.Template && c.Protocol == source.TCP {
			c.State, c.Flags = source.TCPClose, c.Flags|conntable.FlagInactive
		}
	}
	return c
}

// A legacyWalk scans the table in small steps, and starts again every Resend.
type legacyWalk struct {
	b      *Bridge
	next   time.Time // when the next pass begins, while none is under way
	on     bool
	cursor conntable.Cursor
	recs   [legacyAgain]conntable.Record
}

// step appends some connections of this director to conns.
func (w *legacyWalk) step(conns []conntable.Connection) []conntable.Connection {
	now := time.Now()
	if !w.on {
		if now.Before(w.next) {
			return conns
		}
		w.on, w.next, w.cursor = true, now.Add(w.b.Resend), conntable.Cursor{}
	}
	n := w.b.e.table.Walk(&w.cursor, nil, w.recs[:])
	if n == 0 {
		w.on = false
		w.b.passes.Add(1)
		return conns
	}
	for i := range w.recs[:n] {
		if r := &w.recs[i]; w.b.worthRepeating(r) {
			conns = append(conns, forLegacy(r))
			w.b.refreshed.Add(1)
		}
	}
	return conns
}

// worthRepeating reports whether this director should send r again. r must be ours;
// a found entry counts only if a local packet created it. An entry in the second
// half of its timeout is not repeated. The legacy director may serve it by now, and
// its kernel adopts the timeout that we send, which for a template is the full one.
func (b *Bridge) worthRepeating(r *conntable.Record) bool {
	if r.Deleted || r.Version.Node != b.e.self || r.Version.Clock < conntable.LiveClock && r.Flags&conntable.FlagSync != 0 {
		return false
	}
	return r.Remaining > r.Timeout/2
}
