package engine

import (
	"time"

	"saru/conntable"
	"saru/internal/syncd/api"
)

// A mergeBuffer holds the buffers for merging peers' records.
type mergeBuffer struct{ batch conntable.Batch }

// deliver merges a peer's records and queues them for the kernel. Most are merged
// as a batch; special cases go to deliverOne.
func (e *Engine) deliver(recs []conntable.Record) {
	ownersKnown := e.owners.ShareCount(time.Now()) > 0
	checkFound := e.found.Load() > 0 && e.certainRunStart.Load() == 0
	var old conntable.Record
	n := 0
	for i := range recs {
		r := &recs[i]
		switch {
		case !e.checkFilter(&r.Connection):
		case shadowsValidTemplate(&r.Connection):
			e.filtered.Add(1)
		case r.Template || r.Version.Node == e.self || ownersKnown && e.isServedHere(r) || checkFound && e.hasNewerFoundEntry(r, &old):
			e.deliverOne(r)
		default:
			if n != i {
				recs[n] = *r
			}
			n++
		}
	}
	d := e.mergeBuffers.Get().(*mergeBuffer)
	defer e.mergeBuffers.Put(d)
	e.mergeAll(d, recs[:n])
}

// mergeAll merges recs as one batch, and queues the changed entries for the kernel.
func (e *Engine) mergeAll(d *mergeBuffer, recs []conntable.Record) {
	results := e.table.ApplyAll(&d.batch, recs, conntable.ToKernel)
	var outcomes [conntable.NumOutcomes]uint64
	for i := range results {
		r, res := &recs[i], &results[i]
		outcomes[res.Outcome]++
		if e.tracer.IsActive() {
			e.tracer.TraceMerge(api.PathReceived, r, res)
		}
		if res.Outcome == conntable.Ended {
			e.repeatEnd(r, res.Prev.Version)
		}
		e.noteServerChange(r, res)
		if e.dequeueIfRedundant(r, res) {
			*res = conntable.Result{Outcome: conntable.Same}
		}
	}
	for o, n := range outcomes {
		if n > 0 {
			e.outcomes[o].Add(n)
		}
	}
	e.toKernel.pushResults(results)
}

// dequeueIfRedundant takes r, which was just merged and queued, off the kernel's queue if the
// kernel already has its state. It reports whether it did.
func (e *Engine) dequeueIfRedundant(r *conntable.Record, res *conntable.Result) bool {
	if res.Queued&conntable.ToKernel == 0 || res.Outcome != conntable.Updated || !e.matchesFoundEntry(r, &res.Prev) {
		return false
	}
	var taken conntable.Record
	if e.table.Take(res.Ref, conntable.ToKernel, &taken) && taken.Version != r.Version {
		// A newer record was merged meanwhile.
		e.queueForKernel(&taken.Key)
	}
	return true
}

// deliverOne merges a record that needs extra checks: a template, a record of this node that a
// peer sent back, or one that may conflict with the local kernel.
func (e *Engine) deliverOne(r *conntable.Record) {
	if r.Version.Node == e.self && (e.detectEarlierRun(r) && e.preferFoundEntry(r) || e.endIfRemovedHere(r)) {
		return
	}
	var old conntable.Record
	if e.hasNewerFoundEntry(r, &old) {
		e.announceFound(r.Version, &old)
		return
	}
	if e.isContested(r, &old) {
		e.reassertLocal(r, &old)
		return
	}
	if r.Version.Node == e.self && !e.isFromThisRun(r.Version) {
		r.Flags |= conntable.FlagRestored
	}
	// The kernel keeps a deleted template for a second, so a tombstone counts too.
	hadTemplate := r.Template && e.table.Lookup(r.Key, &old)
	res := e.table.Apply(r, conntable.ToKernel)
	e.outcomes[res.Outcome].Add(1)
	if e.tracer.IsActive() {
		e.tracer.TraceMerge(api.PathReceived, r, &res)
	}
	if res.Outcome == conntable.Ended {
		e.repeatEnd(r, res.Prev.Version)
		return
	}
	if hadTemplate && res.Outcome == conntable.Updated && !r.Deleted && old.Dest != r.Dest && !e.isServedHere(r) {
		e.replaceTemplate(old.Connection)
	}
	e.noteServerChange(r, &res)
	if !e.dequeueIfRedundant(r, &res) {
		e.toKernel.pushResult(&res, res.Queued&conntable.ToKernel != 0)
	}
}

// reassertLocal rejects the peer's record r, which contests the mirror's record old, and
// announces old with a newer version.
func (e *Engine) reassertLocal(r, old *conntable.Record) {
	e.contested.Add(1)
	if !e.reasserted.allow(&r.Key) {
		return
	}
	e.clock.Observe(r.Version.Clock)
	seen := old.Version
	old.Version = e.clock.Next()
	if !e.announceAgain(seen, old) {
		// The entry changed meanwhile, so decide again.
		e.deliverOne(r)
	}
}
