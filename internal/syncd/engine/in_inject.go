package engine

import (
	"context"
	"time"

	"saru/conntable"
	"saru/internal/syncd/api"
	"saru/internal/task"
)

const (
	// injectChunk is how many entries are taken off the kernel's queue at once.
	injectChunk = 255
	// injectAgain is the pause after a failed injection.
	injectAgain = time.Second
)

// inject moves queued records into the kernel until ctx ends.
func (e *Engine) inject(ctx context.Context) error {
	var refs []conntable.Ref
	conns := make([]conntable.Connection, 0, injectChunk)
	look := time.NewTicker(lostEvery)
	defer look.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-look.C:
			e.requeueLost()
			e.requeueDeletions()
		case <-e.toKernel.Readable():
		}
		refs = e.toKernel.Swap(refs)
		for rest := refs; len(rest) > 0 && ctx.Err() == nil; {
			n := min(len(rest), injectChunk)
			conns = e.injectSome(ctx, rest[:n], conns[:0])
			e.requeueLost()
			e.toKernel.Finish(n)
			rest = rest[n:]
		}
	}
}

// injectSome gives the kernel the newest state of each entry in refs, unless that state is
// our own or must wait. It returns the buffer conns.
func (e *Engine) injectSome(ctx context.Context, refs []conntable.Ref, conns []conntable.Connection) []conntable.Connection {
	e.taken = e.table.TakeAll(refs, conntable.ToKernel, e.taken[:0])
	for i := range e.taken {
		r := &e.taken[i]
		switch {
		case e.kernelIsNewer(r):
			e.outrun.Add(1)
		case !e.takes(&r.Connection):
		case e.waitsForScan(r):
		case r.Deleted:
			e.traceInjected(r)
			e.recent.add(r.Key, false)
			if err := e.delete(r.Connection); err != nil {
				e.refused.Add(1)
				e.undeleted = append(e.undeleted, r.Key)
			}
		case e.lacksServer(r):
			e.heldBack.Add(1)
			if r.Moved {
				e.table.NoteMove(r.Key) // keep the mark until r is injected
			}
		case e.replacingTemplate(&r.Key): // injected when the old one is gone
		default:
			e.traceInjected(r)
			conns = appendForKernel(conns, r, r.Moved)
		}
	}
	e.injectOrRetry(ctx, conns)
	return conns
}

// injectOrRetry injects conns, and retries until the kernel takes them. It may block: the
// queue behind it is bounded, and we are not synced without them.
func (e *Engine) injectOrRetry(ctx context.Context, conns []conntable.Connection) {
	for k, moved := range injectionsOf(conns) {
		e.recent.add(k, moved) // before the kernel can lose it
	}
	for len(conns) > 0 {
		err := e.kernel.Inject(conns)
		if err == nil {
			e.injected.Add(uint64(len(conns)))
			return
		}
		e.refused.Add(uint64(len(conns)))
		e.log.Warn("cannot inject connections into the kernel", "records", len(conns), "err", err)
		if !task.Pause(ctx, injectAgain) {
			return
		}
		conns = e.renew(conns)
	}
}

// inKernel waits until the kernel has processed everything that is queued for it
// now. That includes injecting lost records again.
func (e *Engine) inKernel(ctx context.Context) error {
	for {
		mended := e.recent.handled()
		if err := e.toKernel.Flushed(ctx); err != nil {
			return err
		}
		err := e.kernel.Settle(ctx)
		e.requeueLost()
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case err == nil && e.recent.handled() == mended:
			return nil
		case err == nil:
			continue // lost records were queued again
		}
		e.log.Warn("the kernel has not taken the injected connections", "err", err)
		if !task.Pause(ctx, injectAgain) {
			return err
		}
	}
}

// renew updates conns from the mirror for a retry. It drops connections that are
// gone or were updated locally.
func (e *Engine) renew(conns []conntable.Connection) []conntable.Connection {
	keep := conns[:0]
	var r conntable.Record
	for k, moved := range injectionsOf(conns) {
		if e.table.Lookup(k, &r) && !e.kernelIsNewer(&r) && !r.Deleted {
			keep = appendForKernel(keep, &r, moved)
		}
	}
	return keep
}

func (e *Engine) traceInjected(r *conntable.Record) {
	if e.trace.On() {
		e.trace.Outgoing(api.PathInjected, r)
	}
}
