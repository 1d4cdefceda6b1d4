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
	e.toPeers.Offer(&res, res.Queued&conntable.ToPeers != 0)
	if res.Queued&conntable.ToKernel != 0 {
		e.toKernel.Push(res.Ref)
	}
	if res.Queued&conntable.ToLegacy != 0 {
		e.toLegacy.Push(res.Ref)
	}
}

// queueForKernel queues the entry of k for injection. It reports false if the entry is
// already queued or does not exist.
func (e *Engine) queueForKernel(k *conntable.Key) bool {
	ref, queued := e.table.Enqueue(*k, conntable.ToKernel)
	if queued == 0 {
		return false
	}
	e.toKernel.Push(ref)
	return true
}

// merged counts and traces the outcome of the local update r.
func (e *Engine) merged(r *conntable.Record, res *conntable.Result) {
	if res.Outcome == conntable.Extended {
		e.suppressed.Add(1)
	}
	if e.trace.On() {
		seen, what := *r, *res // so that r stays off the heap
		e.trace.Merged(api.PathCaptured, &seen, &what)
	}
}

// announceAgain announces r again. It reports false, and does nothing, if the entry has
// changed since it was read at version seen.
func (e *Engine) announceAgain(seen conntable.Version, r *conntable.Record) bool {
	res := e.table.CompareAndApply(seen, r, e.outQueues())
	if res.Outcome == conntable.Stale {
		return false
	}
	e.merged(r, &res)
	e.enqueue(res)
	return true
}
