package engine

import (
	"context"
	"time"

	"saru/conntable"
	"saru/internal/base/task"
	"saru/internal/syncd/api"
)

const (
	// sendBatchWindow is how long updates are collected after a send to the peers, before the
	// next send. On a quiet system nothing waits.
	sendBatchWindow = 2 * time.Millisecond
	// sendBatchSize is how many records the session gets at once. If that many are waiting,
	// runSender does not wait for sendBatchWindow.
	sendBatchSize = 2048
)

// minRefreshBatch is about one datagram of refreshes. Fewer refreshes than that are sent
// together with the urgent updates.
const minRefreshBatch = 128

// runSender announces queued updates to the peers. After an idle period it sends at once, and
// otherwise it batches for sendBatchWindow. On a busy director it alone reads the events and
// sends them, with one timer for each batch (out_window.go). When ctx ends it sends the rest.
func (e *Engine) runSender(ctx context.Context) error {
	s := sender{engine: e, recs: make([]conntable.Record, 0, sendBatchSize), timer: time.NewTimer(0)}
	defer s.timer.Stop()
	for s.awaitNextBatch(ctx) {
		s.lastBatchAt = time.Now()
		s.interval = e.advanceWindow(s.lastBatchAt)
		s.sendBatch()
	}
	if e.window.maxDelay.Load() > 0 {
		s.sendEverythingAtStop()
	}
	return nil
}

// A sender is the state of runSender.
type sender struct {
	engine *Engine
	refs   []conntable.Ref
	recs   []conntable.Record
	timer  *time.Timer
	// lastBatchAt is when the last batch began.
	lastBatchAt time.Time
	// interval is the time between two batches while the window is open, and otherwise 0.
	interval time.Duration
}

// awaitNextBatch waits until the next batch is due. It returns false if ctx ended.
func (s *sender) awaitNextBatch(ctx context.Context) bool {
	e, pause := s.engine, s.interval
	if pause == 0 {
		select {
		case <-ctx.Done():
			return false
		case <-e.toPeers.readableChan():
		}
		pause = sendBatchWindow
	}
	if rest := pause - time.Since(s.lastBatchAt); rest > 0 && e.toPeers.len() < sendBatchSize {
		s.timer.Reset(rest)
		var shortened <-chan struct{}
		if s.interval > 0 {
			shortened = e.window.shortened
		}
		select {
		case <-ctx.Done():
		case <-shortened:
		case <-s.timer.C:
		}
	}
	return ctx.Err() == nil
}

// sendBatch sends the urgent updates and some refreshes, and returns how many.
func (s *sender) sendBatch() int {
	e := s.engine
	s.refs = e.toPeers.dequeueBatch(s.refs)
	e.clock.ResetShared()
	// Send urgent updates separately, unless only a few refreshes follow.
	n := e.toPeers.urgentInProgress()
	if len(s.refs)-n < minRefreshBatch {
		n = len(s.refs)
	}
	s.recs = e.sendQueued(s.refs[:n], s.recs)
	s.recs = e.sendQueued(s.refs[n:], s.recs)
	s.recs = e.toPeers.bypass.moveTo(s.recs[:0], maxBypassRecords)
	e.sendToPeers(s.recs)
	e.toPeers.markDone(len(s.refs))
	return len(s.refs)
}

// sendQueued announces the newest state of each entry in refs. It returns the buffer recs.
func (e *Engine) sendQueued(refs []conntable.Ref, recs []conntable.Record) []conntable.Record {
	for len(refs) > 0 {
		n := min(len(refs), sendBatchSize)
		recs = e.mirror.TakeAll(refs[:n], conntable.ToPeers, recs[:0])
		refs = refs[n:]
		e.sendToPeers(recs)
	}
	return recs
}

// sendToPeers announces recs to the peers. If first packets are deferred, it also
// asks for a receipt.
func (e *Engine) sendToPeers(recs []conntable.Record) {
	recs = e.selectAnnounceable(recs)
	if len(recs) == 0 {
		return
	}
	e.peerSession.Send(recs)
	if e.deferral != nil {
		e.deferral.NoteAnnounced(recs, e.peerSession.RequestReceipts())
	}
}

// selectAnnounceable returns the records that this node must announce: its own, those of
// legacy directors, and extended orphans. A peer announces its newer version itself.
func (e *Engine) selectAnnounceable(recs []conntable.Record) []conntable.Record {
	n := 0
	for i := range recs {
		r := &recs[i]
		if node := r.Version.Node; node != e.selfID && node != conntable.LegacyNode && node != survivorsNode {
			continue
		}
		if e.tracer.IsActive() {
			e.tracer.TraceOutgoing(api.TraceToPeers, r)
		}
		if n != i {
			recs[n] = *r
		}
		n++
	}
	return recs[:n]
}

const (

	// Digests cover the versions older than digestHorizonAge. They are made at multiples of
	// digestInterval on the cluster's clock.
	digestInterval   = conntable.HorizonTick * time.Microsecond
	digestHorizonAge = 2 * time.Second
)

// runDigestPublisher publishes the table's digests every digestInterval.
func (e *Engine) runDigestPublisher(ctx context.Context) error {
	// The peers have published this horizon already, so a joining node can compare at once.
	first, _ := nextDigestTime(e.clock.Now() - conntable.HorizonTick)
	e.digestHorizon.Store(first)
	for {
		horizon, in := nextDigestTime(e.clock.Now())
		if !task.Pause(ctx, in) {
			return nil
		}
		e.digestHorizon.Store(horizon)
		e.publishDigests(horizon)
	}
}

// nextDigestTime returns the clock value as of which the next digests are computed, and the
// time until all nodes compute them.
func nextDigestTime(now uint64) (horizon uint64, in time.Duration) {
	const step, age = uint64(digestInterval / time.Microsecond), uint64(digestHorizonAge / time.Microsecond)
	horizon = (now-age)/step*step + step
	return horizon, time.Duration(horizon+age-now) * time.Microsecond
}

// publishDigests computes the mirror's checksums as of the clock value horizon, and gives them
// to the session for comparison with the peers'. It does nothing for a horizon of 0.
func (e *Engine) publishDigests(horizon uint64) {
	var d conntable.Digests
	if horizon != 0 && e.mirror.Digests(horizon, &d) {
		e.peerSession.SetDigests(horizon, &d)
	}
}
