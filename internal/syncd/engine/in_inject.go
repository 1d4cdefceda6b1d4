package engine

import (
	"context"
	"slices"
	"time"

	"saru/conntable"
	"saru/internal/base/task"
	"saru/internal/syncd/api"
)

const (
	// injectBatchSize is how many entries are taken off the kernel's queue at once.
	injectBatchSize = 255
	// injectRetryInterval is the pause after a failed injection.
	injectRetryInterval = time.Second
)

// runInjector moves queued records into the kernel until ctx ends.
func (e *Engine) runInjector(ctx context.Context) error {
	var refs []conntable.Ref
	conns := make([]conntable.Connection, 0, injectBatchSize)
	lossCheck := time.NewTicker(injectionLossCheckInterval)
	defer lossCheck.Stop()
	var gatherer injectionGatherer
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-lossCheck.C:
			e.requeueLostInjections()
			e.requeueFailedDeletions()
		case <-e.toKernel.readableChan():
			if time.Duration(e.window.maxDelay.Load()) >= injectionGatherTime && !e.hasUrgentFlows.Load() {
				gatherer.gather(e.toKernel)
			}
		}
		refs = e.toKernel.dequeueBatch(refs)
		for rest := refs; len(rest) > 0 && ctx.Err() == nil; {
			n := min(len(rest), injectBatchSize)
			conns = e.injectRefs(ctx, rest[:n], conns[:0])
			e.requeueLostInjections()
			e.toKernel.markDone(n)
			rest = rest[n:]
		}
		conns = e.injectBypassed(ctx, conns)
	}
}

// injectRefs gives the kernel the newest state of each entry in refs. It returns conns for reuse as
// a buffer.
func (e *Engine) injectRefs(ctx context.Context, refs []conntable.Ref, conns []conntable.Connection) []conntable.Connection {
	// A pending event may be newer than a queued record.
	e.readPendingEvents()
	e.injectBuf = e.mirror.TakeAll(refs, conntable.ToKernel, e.injectBuf[:0])
	return e.injectRecords(ctx, e.injectBuf, conns)
}

// injectBypassed is injectRefs for the records that the mirror could not keep. No version protects
// the kernel's entry from them, so they yield to any sign of newer state.
func (e *Engine) injectBypassed(ctx context.Context, conns []conntable.Connection) []conntable.Connection {
	e.injectBuf = e.toKernel.bypass.moveTo(e.injectBuf[:0], maxRefreshesPerBatch)
	if len(e.injectBuf) == maxRefreshesPerBatch {
		e.toKernel.wakeReader()
	}
	for recs := range slices.Chunk(e.injectBuf, injectBatchSize) {
		e.readPendingEvents()
		recs = slices.DeleteFunc(recs, func(r conntable.Record) bool { return e.HasEntry(r.Key) || e.isServedHere(&r) })
		conns = e.injectRecords(ctx, recs, conns[:0])
	}
	return conns
}

// injectRecords skips state that came from the local kernel, and entries that wait for the startup
// scan, their real server or an old template's deletion.
func (e *Engine) injectRecords(ctx context.Context, recs []conntable.Record, conns []conntable.Connection) []conntable.Connection {
	recs = e.dropReplacedByHeldConns(recs)
	servers := serverFinder{servers: e.realServers.Load()}
	services := e.services.Load()
	e.deleteBuf = e.deleteBuf[:0]
	for i := range recs {
		r := &recs[i]
		switch {
		case e.isCurrentInKernel(r):
			e.supersededInjections.Add(1)
		case !e.isMirrored(&r.Connection):
		case e.mustWaitForScan(r):
		// The kernel has flushed the entry, and a deletion would create it again for a second.
		case r.Deleted && services != nil && services.FlushesDeletedServers && servers.lacks(r):
		case r.Deleted:
			e.traceInjected(r)
			e.recentInjections.add(r.Key, false)
			e.deleteBuf = append(e.deleteBuf, r.Connection)
		case servers.lacks(r):
			e.recordsWithoutServer.Add(1)
			e.lookForServerOf(r)
			if r.Moved {
				// Taking r cleared its mark of a changed real server. Set it again for the
				// later injection.
				e.mirror.NoteMove(r.Key)
			}
		// The new template is injected when the old one is gone.
		case e.templateReplacer.isAwaitingDeletion(&r.Key):
		default:
			e.traceInjected(r)
			e.injectTranslation(r)
			conns = appendForKernel(conns, r, e.mustReplaceServer(r))
		}
	}
	if len(e.deleteBuf) > 0 && e.deleteFromKernel(e.deleteBuf...) != nil {
		e.kernelErrors.Add(uint64(len(e.deleteBuf)))
		for i := range e.deleteBuf {
			e.failedDeletions = append(e.failedDeletions, e.deleteBuf[i].Key)
		}
	}
	e.injectOrRetry(ctx, conns)
	return conns
}

// injectOrRetry injects conns, and retries until the kernel takes them. Blocking is safe here:
// the queue to the kernel is bounded, and the node is not synced without these connections.
func (e *Engine) injectOrRetry(ctx context.Context, conns []conntable.Connection) {
	// Remember the injections first, so that requeueLostInjections can repeat them if the kernel
	// drops the datagram.
	e.recentInjections.addAll(conns)
	for len(conns) > 0 {
		err := e.kernel.Inject(conns)
		if err == nil {
			e.recordsInjected.Add(uint64(len(conns)))
			return
		}
		e.kernelErrors.Add(uint64(len(conns)))
		e.log.Warn("cannot inject connections into the kernel", "records", len(conns), "err", err)
		if !task.Pause(ctx, injectRetryInterval) {
			return
		}
		conns = e.reloadFromMirror(conns)
	}
}

// awaitInjected waits until the kernel has processed everything that is queued for it
// now. That includes injecting lost records again.
func (e *Engine) awaitInjected(ctx context.Context) error {
	for {
		lossesBefore := e.recentInjections.lostDatagramCount()
		if err := e.toKernel.waitFlushed(ctx); err != nil {
			return err
		}
		err := e.kernel.AwaitProcessed(ctx)
		e.requeueLostInjections()
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case err == nil && e.recentInjections.lostDatagramCount() == lossesBefore:
			return e.awaitTranslations(ctx)
		case err == nil:
			// Lost records were queued again, so wait for those too.
			continue
		}
		e.log.Warn("the kernel has not taken the injected connections", "err", err)
		if !task.Pause(ctx, injectRetryInterval) {
			return err
		}
	}
}

// reloadFromMirror updates conns from the mirror for a retry. It drops connections that are
// gone or were updated locally.
func (e *Engine) reloadFromMirror(conns []conntable.Connection) []conntable.Connection {
	keep := conns[:0]
	var r conntable.Record
	for k, moved := range injectedKeys(conns) {
		if e.mirror.Lookup(k, &r) && !e.isCurrentInKernel(&r) && !r.Deleted {
			keep = appendForKernel(keep, &r, moved)
		}
	}
	return keep
}

func (e *Engine) traceInjected(r *conntable.Record) {
	if e.tracer.IsActive() {
		e.tracer.TraceOutgoing(api.TraceToKernel, r)
	}
}
