package engine

import (
	"context"
	"time"

	"saru/conntable"
	"saru/internal/syncd/api"
)

const (
	// flushWindow is how long updates are batched after a flush. On a quiet system
	// nothing waits.
	flushWindow = 2 * time.Millisecond
	// flushChunk is how many records the session gets at once. If that many are
	// waiting, flush skips the window.
	flushChunk = 2048
)

// fewRefreshes is about one datagram of refreshes. Fewer than that are sent
// together with the urgent updates.
const fewRefreshes = 128

// flush announces queued updates to the peers. After an idle period it sends at
// once; otherwise it batches for flushWindow.
func (e *Engine) flush(ctx context.Context) error {
	var refs []conntable.Ref
	recs := make([]conntable.Record, 0, flushChunk)
	timer := time.NewTimer(0)
	defer timer.Stop()
	last := time.Time{}
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-e.toPeers.Readable():
		}
		if rest := flushWindow - time.Since(last); rest > 0 && e.toPeers.Len() < flushChunk {
			timer.Reset(rest)
			select {
			case <-ctx.Done():
				return nil
			case <-timer.C:
			}
		}
		refs = e.toPeers.Swap(refs)
		e.clock.ResetShared()
		last = time.Now()
		// Send urgent updates separately, unless only a few refreshes follow.
		n := e.toPeers.Urgent()
		if len(refs)-n < fewRefreshes {
			n = len(refs)
		}
		recs = e.sendQueued(refs[:n], recs)
		recs = e.sendQueued(refs[n:], recs)
		e.toPeers.Finish(len(refs))
	}
}

// sendQueued announces the newest state of each entry in refs. It returns the buffer recs.
func (e *Engine) sendQueued(refs []conntable.Ref, recs []conntable.Record) []conntable.Record {
	for len(refs) > 0 {
		n := min(len(refs), flushChunk)
		recs = e.ours(e.table.TakeAll(refs[:n], conntable.ToPeers, recs[:0]))
		refs = refs[n:]
		if len(recs) > 0 {
			e.send(recs)
		}
	}
	return recs
}

// send announces recs to the peers. If first packets are deferred, it also
// asks for a receipt.
func (e *Engine) send(recs []conntable.Record) {
	e.session.Send(recs)
	if e.deferral != nil {
		e.deferral.Announced(recs, e.session.RequestReceipts())
	}
}

// ours keeps the records that this node must announce: its own and those of legacy
// directors. A peer announces its newer version itself.
func (e *Engine) ours(recs []conntable.Record) []conntable.Record {
	n := 0
	for i := range recs {
		r := &recs[i]
		if r.Version.Node != e.self && r.Version.Node != conntable.LegacyNode {
			continue
		}
		if e.trace.On() {
			e.trace.Outgoing(api.PathSent, r)
		}
		if n != i {
			recs[n] = *r
		}
		n++
	}
	return recs[:n]
}
