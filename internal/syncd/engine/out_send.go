package engine

import (
	"context"
	"time"

	"saru/conntable"
	"saru/internal/syncd/api"
	"saru/internal/task"
)

const (
	// flushWindow is how long updates are batched after a flush. On a quiet system
	// nothing waits.
	flushWindow = 2 * time.Millisecond
	// flushChunk is how many records the session gets at once. If that many are waiting,
	// runSender does not wait for flushWindow.
	flushChunk = 2048
)

// minRefreshBatch is about one datagram of refreshes. Fewer refreshes than that are sent
// together with the urgent updates.
const minRefreshBatch = 128

// runSender announces queued updates to the peers. After an idle period it sends at
// once; otherwise it batches for flushWindow.
func (e *Engine) runSender(ctx context.Context) error {
	var refs []conntable.Ref
	recs := make([]conntable.Record, 0, flushChunk)
	timer := time.NewTimer(0)
	defer timer.Stop()
	last := time.Time{}
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-e.toPeers.readableChan():
		}
		if rest := flushWindow - time.Since(last); rest > 0 && e.toPeers.len() < flushChunk {
			timer.Reset(rest)
			select {
			case <-ctx.Done():
				return nil
			case <-timer.C:
			}
		}
		refs = e.toPeers.take(refs)
		e.clock.ResetShared()
		last = time.Now()
		// Send urgent updates separately, unless only a few refreshes follow.
		n := e.toPeers.urgentCount()
		if len(refs)-n < minRefreshBatch {
			n = len(refs)
		}
		recs = e.sendQueued(refs[:n], recs)
		recs = e.sendQueued(refs[n:], recs)
		e.toPeers.finish(len(refs))
	}
}

// sendQueued announces the newest state of each entry in refs. It returns the buffer recs.
func (e *Engine) sendQueued(refs []conntable.Ref, recs []conntable.Record) []conntable.Record {
	for len(refs) > 0 {
		n := min(len(refs), flushChunk)
		recs = e.selectAnnounceable(e.table.TakeAll(refs[:n], conntable.ToPeers, recs[:0]))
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
		e.deferral.NoteAnnounced(recs, e.session.RequestReceipts())
	}
}

// selectAnnounceable returns the records that this node must announce: its own and those of
// legacy directors. A peer announces its newer version itself.
func (e *Engine) selectAnnounceable(recs []conntable.Record) []conntable.Record {
	n := 0
	for i := range recs {
		r := &recs[i]
		if r.Version.Node != e.self && r.Version.Node != conntable.LegacyNode {
			continue
		}
		if e.tracer.IsActive() {
			e.tracer.TraceOutgoing(api.PathSent, r)
		}
		if n != i {
			recs[n] = *r
		}
		n++
	}
	return recs[:n]
}

const (

	// Digests cover the versions older than digestAge. They are made at multiples of
	// digestInterval on the cluster's clock.
	digestInterval = conntable.HorizonTick * time.Microsecond
	digestAge      = 2 * time.Second
)

// runDigests publishes the table's digests every digestInterval.
func (e *Engine) runDigests(ctx context.Context) error {
	for {
		horizon, in := nextDigest(e.clock.Now())
		if !task.Pause(ctx, in) {
			return nil
		}
		e.digestHorizon.Store(horizon)
		e.publishDigests(horizon)
	}
}

// nextDigest returns the next horizon, and the time until all nodes make its
// digests.
func nextDigest(now uint64) (horizon uint64, in time.Duration) {
	const step, age = uint64(digestInterval / time.Microsecond), uint64(digestAge / time.Microsecond)
	horizon = (now-age)/step*step + step
	return horizon, time.Duration(horizon+age-now) * time.Microsecond
}

// publishDigests publishes the table's digests at horizon. A horizon of 0 means none yet.
func (e *Engine) publishDigests(horizon uint64) {
	var d conntable.Digests
	if horizon != 0 && e.table.Digests(horizon, &d) {
		e.session.SetDigests(horizon, &d)
	}
}
