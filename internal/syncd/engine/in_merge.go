package engine

import (
	"time"

	"saru/conntable"
	"saru/internal/syncd/api"
)

// A delivery holds the buffers for merging peers' records.
type delivery struct{ batch conntable.Batch }

// deliver merges a peer's records and queues them for the kernel. Most are merged
// as a batch; special cases go to deliverOne.
func (e *Engine) deliver(recs []conntable.Record) {
	served := e.owner.ShareCount(time.Now()) > 0
	found := e.found.Load() > 0 && e.surelyOursFrom.Load() == 0
	var old conntable.Record
	n := 0
	for i := range recs {
		r := &recs[i]
		switch {
		case !e.wants(&r.Connection):
		case hidesSuccessor(&r.Connection):
			e.filtered.Add(1)
		case r.Template || r.Version.Node == e.self || served && e.servedHere(r) || found && e.kernelWentOn(r, &old):
			e.deliverOne(r)
		default:
			if n != i {
				recs[n] = *r
			}
			n++
		}
	}
	d := e.deliveries.Get().(*delivery)
	defer e.deliveries.Put(d)
	e.mergeAll(d, recs[:n])
}

// mergeAll merges recs as one batch, and queues the changed entries for the kernel.
func (e *Engine) mergeAll(d *delivery, recs []conntable.Record) {
	results := e.table.ApplyAll(&d.batch, recs, conntable.ToKernel)
	var outcomes [conntable.NumOutcomes]uint64
	for i := range results {
		r, res := &recs[i], &results[i]
		outcomes[res.Outcome]++
		if e.trace.On() {
			e.trace.Merged(api.PathReceived, r, res)
		}
		if res.Outcome == conntable.Ended {
			e.repeatEnd(r, res.Prev.Version)
		}
		e.noteMove(r, res)
		if e.nothingNew(r, res) {
			*res = conntable.Result{Outcome: conntable.Same}
		}
	}
	for o, n := range outcomes {
		if n > 0 {
			e.outcomes[o].Add(n)
		}
	}
	e.toKernel.OfferAll(results)
}

// nothingNew reports whether the kernel already has the state of r, which was just
// merged and queued. If so, it takes r off the kernel's queue.
func (e *Engine) nothingNew(r *conntable.Record, res *conntable.Result) bool {
	if res.Queued&conntable.ToKernel == 0 || res.Outcome != conntable.Updated || !e.kernelKnows(r, &res.Prev) {
		return false
	}
	var taken conntable.Record
	if e.table.Take(res.Ref, conntable.ToKernel, &taken) && taken.Version != r.Version {
		e.queueForKernel(&taken.Key) // a newer record was merged meanwhile
	}
	return true
}

// deliverOne merges a record that needs extra checks: a template, a record of our
// own that came back, or one that may conflict with the local kernel.
func (e *Engine) deliverOne(r *conntable.Record) {
	if r.Version.Node == e.self && (!e.ofThisRun(r) && e.keepFound(r) || e.diedHere(r)) {
		return
	}
	var old conntable.Record
	if e.kernelWentOn(r, &old) {
		e.announceFound(r.Version, &old)
		return
	}
	if e.contested(r, &old) {
		e.insist(r, &old)
		return
	}
	if r.Version.Node == e.self && !e.isOurs(r.Version) {
		r.Flags |= conntable.FlagRestored
	}
	// The kernel keeps a deleted template for a second, so a tombstone counts too.
	was := r.Template && e.table.Lookup(r.Key, &old)
	res := e.table.Apply(r, conntable.ToKernel)
	e.outcomes[res.Outcome].Add(1)
	if e.trace.On() {
		e.trace.Merged(api.PathReceived, r, &res)
	}
	if res.Outcome == conntable.Ended {
		e.repeatEnd(r, res.Prev.Version)
		return
	}
	if was && res.Outcome == conntable.Updated && !r.Deleted && old.Dest != r.Dest && !e.servedHere(r) {
		e.replaceTemplate(old.Connection)
	}
	e.noteMove(r, &res)
	if !e.nothingNew(r, &res) {
		e.toKernel.Offer(&res, res.Queued&conntable.ToKernel != 0)
	}
}

// diedHere handles a peer's copy of a connection that this run announced and has
// since removed. The peer missed the close, so diedHere announces a deletion. It
// does nothing once a full table has evicted entries: this one may be among them.
func (e *Engine) diedHere(r *conntable.Record) bool {
	if r.Deleted || r.Remaining <= dying || !e.surelyOurs(r.Version) || e.table.Lookup(r.Key, new(conntable.Record)) || e.table.Evictions() > 0 {
		return false
	}
	res := e.table.Apply(r, 0)
	e.outcomes[res.Outcome].Add(1)
	switch res.Outcome {
	case conntable.Added: // no other update arrived meanwhile
		e.enqueue(e.table.DeleteIf(r, e.clock.Next(), e.outQueues()))
	case conntable.Ended:
		e.repeatEnd(r, res.Prev.Version)
	}
	return true
}

// insist rejects r, which contests old, and announces old with a newer version.
func (e *Engine) insist(r, old *conntable.Record) {
	e.contests.Add(1)
	if !e.insisted.first(&r.Key) {
		return
	}
	e.clock.Observe(r.Version.Clock)
	seen := old.Version
	old.Version = e.clock.Next()
	if !e.announceAgain(seen, old) {
		e.deliverOne(r) // the entry changed meanwhile: decide again
	}
}
