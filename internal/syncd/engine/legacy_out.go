package engine

import (
	"context"
	"time"

	"saru/conntable"
	"saru/internal/syncd/api"
	"saru/internal/syncd/source"
)

const (
	// Each legacySendInterval sends at most legacyUpdatesPerSend updates and
	// legacyResendsPerSend repetitions. By default the receiving kernel buffers 90 datagrams
	// of 40 records, and it gives no feedback.
	legacySendInterval   = 10 * time.Millisecond
	legacyUpdatesPerSend = 320
	legacyResendsPerSend = 50
)

// runSender sends local updates to legacy directors, at a limited rate. It also sends
// all our connections at start, and again periodically.
func (b *LegacyBridge) runSender(ctx context.Context) error {
	tick := time.NewTicker(legacySendInterval)
	defer tick.Stop()
	w := legacyResender{bridge: b, nextPassAt: time.Now()}
	var refs, rest []conntable.Ref
	conns := make([]conntable.Connection, 0, legacyUpdatesPerSend+legacyResendsPerSend)
	for {
		select {
		case <-ctx.Done():
			b.discard(rest)
			return nil
		case <-tick.C:
		}
		if len(rest) == 0 {
			refs = b.engine.toLegacy.dequeueBatch(refs)
			rest = refs
		}
		n := min(len(rest), legacyUpdatesPerSend)
		conns = b.appendQueued(rest[:n], conns[:0])
		rest = rest[n:]
		b.engine.toLegacy.markDone(n)
		conns = w.appendNextBatch(conns)
		if len(conns) == 0 {
			continue
		}
		if _, err := b.link.Send(conns); err != nil {
			// The link counts the failure, and the next pass repeats the records.
			b.log.Debug("cannot send to legacy directors", "err", err)
		}
	}
}

// discardQueued empties the queue of a link that is closed.
func (b *LegacyBridge) discardQueued() { b.discard(b.engine.toLegacy.dequeueBatch(nil)) }

func (b *LegacyBridge) discard(refs []conntable.Ref) {
	var r conntable.Record
	for _, ref := range refs {
		b.engine.mirror.Take(ref, conntable.ToLegacy, &r)
	}
	b.engine.toLegacy.markDone(len(refs))
}

// appendQueued appends the connections of refs to conns.
func (b *LegacyBridge) appendQueued(refs []conntable.Ref, conns []conntable.Connection) []conntable.Connection {
	var r conntable.Record
	for _, ref := range refs {
		// Skip entries that a peer or a legacy director has updated since.
		if b.engine.mirror.Take(ref, conntable.ToLegacy, &r) && r.Version.Node == b.engine.selfID {
			if b.engine.tracer.IsActive() {
				b.engine.tracer.TraceOutgoing(api.TraceToLegacy, &r)
			}
			conns = append(conns, connForLegacy(&r))
		}
	}
	return conns
}

// connForLegacy converts r for a legacy director. A deletion becomes a closed
// connection with a timeout of one second.
func connForLegacy(r *conntable.Record) conntable.Connection {
	var c conntable.Connection
	convertForKernel(&c, r)
	if r.Deleted {
		c.Timeout = time.Second
		if !c.Template && c.Protocol == source.TCP {
			c.State, c.Flags = source.TCPClose, c.Flags|conntable.FlagInactive
		}
	}
	return c
}

// A legacyResender repeats this director's connections to the legacy directors, whose protocol
// does not repair losses. It walks the mirror in small steps, and starts a new pass every
// LegacyBridge.ResendInterval.
type legacyResender struct {
	bridge *LegacyBridge
	// nextPassAt is when the next pass may begin.
	nextPassAt    time.Time
	isPassRunning bool
	cursor        conntable.Cursor
	recordBuf     [legacyResendsPerSend]conntable.Record
}

// appendNextBatch walks on through the mirror, and appends the next few connections that are
// due for repetition to conns. Between two passes it appends none.
func (l *legacyResender) appendNextBatch(conns []conntable.Connection) []conntable.Connection {
	now := time.Now()
	if !l.isPassRunning {
		if now.Before(l.nextPassAt) {
			return conns
		}
		l.isPassRunning = true
		l.nextPassAt = now.Add(l.bridge.ResendInterval)
		l.cursor = conntable.Cursor{}
	}
	n := l.bridge.engine.mirror.Walk(&l.cursor, nil, l.recordBuf[:])
	if n == 0 {
		l.isPassRunning = false
		l.bridge.resendPasses.Add(1)
		return conns
	}
	for i := range l.recordBuf[:n] {
		if r := &l.recordBuf[i]; l.bridge.shouldResend(r) {
			conns = append(conns, connForLegacy(r))
			l.bridge.connsResent.Add(1)
		}
	}
	return conns
}

// shouldResend reports whether r should be repeated to the legacy directors. r must be this
// node's; an entry from a scan of the kernel's table counts only if a local packet created it.
// An entry in the second half of its timeout is not sent again: the legacy director may serve
// it by now, and its kernel adopts the timeout that we send, which for a template is the full
// one.
func (b *LegacyBridge) shouldResend(r *conntable.Record) bool {
	isFoundCopy := isFoundVersion(r.Version) && r.Flags&conntable.FlagSync != 0
	if r.Deleted || r.Version.Node != b.engine.selfID || isFoundCopy {
		return false
	}
	return r.Remaining > r.Timeout/2
}
