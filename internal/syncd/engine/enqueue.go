package engine

import (
	"saru/conntable"
	"saru/internal/syncd/api"
)

// localUpdateQueues returns the queues for changes that happen on this director: the one to
// the peers, and the one to legacy directors if there are any.
func (e *Engine) localUpdateQueues() conntable.Queue {
	if e.speaksLegacy() {
		return conntable.ToPeers | conntable.ToLegacy
	}
	return conntable.ToPeers
}

// enqueue takes the result of merging a record into the mirror, and pushes the entry onto each
// queue that res.Queued names.
func (e *Engine) enqueue(res conntable.Result) {
	if res.Outcome == conntable.Full {
		e.droppedMirrorFull.Add(1)
	}
	e.toPeers.pushResult(&res, res.Queued&conntable.ToPeers != 0)
	if res.Queued&conntable.ToKernel != 0 {
		e.toKernel.push(res.Ref)
	}
	if res.Queued&conntable.ToLegacy != 0 {
		e.toLegacy.push(res.Ref)
	}
}

// enqueueLocalUpdates is enqueue for the results of a batch of local updates.
func (e *Engine) enqueueLocalUpdates(results []conntable.Result) {
	for i := range results {
		if results[i].Outcome == conntable.Full {
			e.droppedMirrorFull.Add(1)
		}
	}
	e.toPeers.pushResults(results)
	if e.toLegacy != nil {
		e.toLegacy.pushAllUrgent(results)
	}
}

// queueForKernel queues the entry of k for injection, as bulk work. It reports false if the entry is
// already queued or does not exist.
func (e *Engine) queueForKernel(k *conntable.Key) bool {
	ref, queued := e.mirror.Enqueue(*k, conntable.ToKernel)
	if queued == 0 {
		return false
	}
	e.toKernel.pushRefresh(ref)
	return true
}

// countAndTraceLocalUpdate counts and traces the outcome of merging the local update r.
func (e *Engine) countAndTraceLocalUpdate(r *conntable.Record, res *conntable.Result) {
	if res.Outcome == conntable.Extended {
		e.refreshesSuppressed.Add(1)
	}
	if e.tracer.IsActive() {
		// The copies keep r and res off the heap.
		record, result := *r, *res
		e.tracer.TraceMerge(api.TraceFromKernel, &record, &result)
	}
}

// announceIfUnchanged merges r as a local update and queues it for the peers. It reports
// false, and does nothing, if the mirror's entry no longer has the version seen.
func (e *Engine) announceIfUnchanged(seen conntable.Version, r *conntable.Record) bool {
	res := e.mirror.CompareAndApply(seen, r, e.localUpdateQueues())
	if res.Outcome == conntable.Stale {
		return false
	}
	e.countAndTraceLocalUpdate(r, &res)
	e.enqueue(res)
	return true
}
