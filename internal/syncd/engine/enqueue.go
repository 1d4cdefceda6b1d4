package engine

import (
	"saru/conntable"
	"saru/internal/syncd/api"
)

// outQueues returns the queues that local updates go to.
func (e *Engine) outQueues() conntable.Queue {
	if e.toLegacy != nil {
		return conntable.ToPeers | conntable.ToLegacy
	}
	return conntable.ToPeers
}

// enqueue pushes a merged entry onto the queues that res names.
func (e *Engine) enqueue(res conntable.Result) {
	if res.Outcome == conntable.Full {
		e.shed.Add(1)
	}
	e.toPeers.pushResult(&res, res.Queued&conntable.ToPeers != 0)
	if res.Queued&conntable.ToKernel != 0 {
		e.toKernel.push(res.Ref)
	}
	if res.Queued&conntable.ToLegacy != 0 {
		e.toLegacy.push(res.Ref)
	}
}

// queueForKernel queues the entry of k for injection. It reports false if the entry is
// already queued or does not exist.
func (e *Engine) queueForKernel(k *conntable.Key) bool {
	ref, queued := e.table.Enqueue(*k, conntable.ToKernel)
	if queued == 0 {
		return false
	}
	e.toKernel.push(ref)
	return true
}

// noteLocalOutcome counts and traces the outcome of merging the local update r.
func (e *Engine) noteLocalOutcome(r *conntable.Record, res *conntable.Result) {
	if res.Outcome == conntable.Extended {
		e.suppressed.Add(1)
	}
	if e.tracer.IsActive() {
		// The copies keep r and res off the heap.
		record, result := *r, *res
		e.tracer.TraceMerge(api.PathCaptured, &record, &result)
	}
}

// announceAgain announces r again. It reports false, and does nothing, if the entry has
// changed since it was read at version seen.
func (e *Engine) announceAgain(seen conntable.Version, r *conntable.Record) bool {
	res := e.table.CompareAndApply(seen, r, e.outQueues())
	if res.Outcome == conntable.Stale {
		return false
	}
	e.noteLocalOutcome(r, &res)
	e.enqueue(res)
	return true
}
