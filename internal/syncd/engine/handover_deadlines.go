package engine

import (
	"context"
	"sync/atomic"
	"time"

	"saru/conntable"
	"saru/internal/base/task"
	"saru/internal/syncd/source"
)

// The peers' deadline of a connection lags behind in two ways. The kernel reports a packet only
// every 10 or 30 s, and syncd postpones that refresh for up to half of the timeout (out_refresh.go). A
// director that may go away must make up for both, or the peers would expire idle connections early.

// deadlineResolution is the error of a remaining time that was read from the kernel's table.
const deadlineResolution = time.Second

// noDeadlineRound is the number of a round that is always done.
const noDeadlineRound = 0

// deadlineRounds numbers the requests to announce all deadlines. One round serves all requests
// that were made before it began.
type deadlineRounds struct {
	requested, done atomic.Uint64
	// requests wakes runDeadlineAnnouncer.
	requests chan struct{}
}

func (d *deadlineRounds) request() (round uint64) {
	round = d.requested.Add(1)
	task.Wake(d.requests)
	return round
}

// await reports whether the round is done before giveUpAt, and before ctx ends.
func (d *deadlineRounds) await(ctx context.Context, round uint64, giveUpAt time.Time) bool {
	for d.done.Load() < round {
		if !time.Now().Before(giveUpAt) || !task.Pause(ctx, closedConnsPollInterval) {
			return false
		}
	}
	return true
}

// runDeadlineAnnouncer makes the requested rounds until ctx ends, also if nobody waits any more.
func (e *Engine) runDeadlineAnnouncer(ctx context.Context) error {
	for task.Await(ctx, e.deadlineRounds.requests) {
		round := e.deadlineRounds.requested.Load()
		a := e.newPacedAnnouncement(ctx)
		// The kernel goes first, or an active connection would get two records.
		if err := a.announceKernelDeadlines(ctx); err != nil {
			e.log.Debug("the peers' deadlines may lack the last seconds", "err", err)
		}
		a.announceMirrorDeadlines(ctx)
		e.deadlineRounds.done.Store(round)
	}
	return nil
}

// announceKernelDeadlines announces the deadlines that the kernel has. It leaves a large table in
// /proc alone, which would take minutes to read.
func (a *pacedAnnouncement) announceKernelDeadlines(ctx context.Context) error {
	e := a.engine
	read := e.kernel.ForEachEntry
	if k, ok := e.kernel.(source.WindowedKernel); ok {
		read = k.ForEachOpenEntry
	}
	readsProc, entries := e.needsHandshakeScan(), 0
	var r conntable.Record
	_, err := e.readKernelTableWith(read, func() error {
		if readsProc && max(entries, e.mirror.Len()) > maxHandshakeScanEntries {
			return errTableTooLargeToScan
		}
		return a.awaitNextChunk(ctx)
	}, func(k *source.Entry) {
		entries++
		source.ToMirrorForm(&k.Connection)
		if e.mirror.Lookup(k.Key, &r) && showsLaterPacket(k, &r) && !e.isIdleSinceSuspend(k) {
			r.Remaining = k.Remaining
			a.announceDeadline(&r)
		}
	})
	return err
}

// showsLaterPacket reports whether the kernel's entry k differs from the record r only by a packet
// that was not reported.
func showsLaterPacket(k *source.Entry, r *conntable.Record) bool {
	// An injection gives a template its whole timeout.
	if k.MayBeTorn || k.Template && k.WasInjected {
		return false
	}
	return k.Dest == r.Dest && k.State == r.State && k.Remaining > r.Remaining+deadlineResolution
}

// announceMirrorDeadlines announces the postponed refreshes.
func (a *pacedAnnouncement) announceMirrorDeadlines(ctx context.Context) {
	recs := make([]conntable.Record, auditWalkBatchSize)
	var c conntable.Cursor
	for a.awaitNextChunk(ctx) == nil {
		n, slots := a.engine.mirror.WalkNode(&c, a.engine.selfID, closedConnsPerStep, recs)
		if slots == 0 {
			return
		}
		for i := range n {
			a.announceDeadline(&recs[i])
		}
	}
}

// announceDeadline refreshes r if it is a local update, and the peers would expire it earlier.
func (a *pacedAnnouncement) announceDeadline(r *conntable.Record) {
	e := a.engine
	if r.Deleted || !e.isOwnUpdate(r.Version) || r.Remaining <= max(timeLeftOnPeers(r, e.clock.Now()), 0)+deadlineResolution {
		return
	}
	// The next packet may just have reached a peer, whose record must win. A longer timeout dates
	// the version before the last packet here, in spite of the rounding.
	if !r.Template {
		r.Timeout = max(r.Timeout, ceilToSeconds(r.Remaining)) + deadlineResolution
	}
	e.announceRefresh(r, a.chunkReadAt)
	a.announcedInStep++
}
