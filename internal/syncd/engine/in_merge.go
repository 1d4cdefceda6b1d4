package engine

import (
	"time"

	"saru/conntable"
	"saru/internal/syncd/api"
)

// A mergeBuffer holds the buffers for merging peers' records.
type mergeBuffer struct{ batch conntable.Batch }

// mergePeerRecords merges records from a peer into the mirror, and queues them for the kernel.
// Most are merged as a batch; those that may conflict with local state go to
// mergeWithConflictChecks.
func (e *Engine) mergePeerRecords(recs []conntable.Record) {
	e.restoreSetAsideEntries(recs)
	n, now := 0, e.clock.Now()
	for i := range recs {
		r := &recs[i]
		switch {
		case !e.passesFilter(&r.Connection):
		case shadowsValidTemplate(&r.Connection):
			e.recordsFilteredOut.Add(1)
		case e.keepIfUsedLater(r, now):
		case r.Template || r.Version.Node == e.selfID || r.Deleted && e.isServedHere(r):
			e.mergeWithConflictChecks(r)
		default:
			if n != i {
				recs[n] = *r
			}
			n++
		}
	}
	d := e.mergeBuffers.Get().(*mergeBuffer)
	defer e.mergeBuffers.Put(d)
	// Apart from a deletion, a record can only conflict with an entry that this node made. So
	// the other records, nearly all, need neither a lookup nor a search for their owner.
	withheld := e.queueMerged(recs[:n], e.mirror.ApplyAllExcept(&d.batch, recs[:n], conntable.ToKernel, e.selfID))
	if len(withheld) > 0 {
		e.mergeOverOwnEntries(d, withheld)
	}
}

// mergeOverOwnEntries merges a peer's records of connections that this node announced last.
func (e *Engine) mergeOverOwnEntries(d *mergeBuffer, recs []conntable.Record) {
	checkFound := e.entriesFoundByScan.Load() > 0 && e.certainRunStartClock.Load() == 0
	var old conntable.Record
	harmless := recs[:0]
	for i := range recs {
		if r := &recs[i]; e.isServedHere(r) || checkFound && e.hasNewerFoundEntry(r, &old) {
			e.mergeWithConflictChecks(r)
		} else {
			harmless = append(harmless, *r)
		}
	}
	e.queueMerged(harmless, e.mirror.ApplyAll(&d.batch, harmless, conntable.ToKernel))
}

// queueMerged counts the results of merging recs, and queues the changed entries for the
// kernel. It returns the records that the mirror withheld, in the memory of recs.
func (e *Engine) queueMerged(recs []conntable.Record, results []conntable.Result) (withheld []conntable.Record) {
	var outcomes [conntable.NumOutcomes]uint64
	withheld = recs[:0]
	newConns, now := uint64(0), e.clock.Now()
	for i := range results {
		r, res := &recs[i], &results[i]
		if res.Withheld {
			withheld = append(withheld, *r)
			continue
		}
		outcomes[res.Outcome]++
		if res.Outcome == conntable.Added && !r.Deleted && isYoungerThan(r.Version, maxNewConnAge, now) {
			newConns++
		}
		if e.tracer.IsActive() {
			e.tracer.TraceMerge(api.TraceFromPeer, r, res)
		}
		if res.Outcome == conntable.Ended {
			e.reannounceEnd(r, res.Prev.Version)
		}
		e.noteServerChange(r, res)
		markIfBulk(r, res, now)
		if e.dequeueIfRedundant(r, res) {
			*res = conntable.Result{Outcome: conntable.Same}
		}
	}
	for o, n := range outcomes {
		if n > 0 {
			e.mergeOutcomes[o].Add(n)
		}
	}
	if newConns > 0 {
		e.window.peerLoad.add(newConns)
	}
	e.toKernel.pushResults(results)
	return withheld
}

func isYoungerThan(v conntable.Version, age time.Duration, now uint64) bool {
	return v.Clock+uint64(age.Microseconds()) > now
}

// maxUrgentAge tells a record that a pull brings from one that only a busy network has delayed.
const maxUrgentAge = 5 * time.Second

// markIfBulk lets the peer's record r wait for the kernel like a refresh, if it is of a kind that
// comes by the million. The kernel is slower than the network, and new connections must pass.
func markIfBulk(r *conntable.Record, res *conntable.Result, now uint64) {
	if r.Deleted || !isYoungerThan(r.Version, maxUrgentAge, now) || res.Outcome == conntable.Added && isLongClosed(r) {
		res.Refresh = true
	}
}

// dequeueIfRedundant takes r, which was just merged and queued, off the kernel's queue if the
// kernel already has its state. It reports whether it did.
func (e *Engine) dequeueIfRedundant(r *conntable.Record, res *conntable.Result) bool {
	if res.Queued&conntable.ToKernel == 0 || res.Outcome != conntable.Updated || !e.matchesFoundEntry(r, &res.Prev) {
		return false
	}
	var taken conntable.Record
	if e.mirror.Take(res.Ref, conntable.ToKernel, &taken) && taken.Version != r.Version {
		// A newer record was merged meanwhile.
		e.queueForKernel(&taken.Key)
	}
	return true
}

// mergeWithConflictChecks merges a record that needs extra checks: a template, a record of
// this node that a peer sent back, or one that may conflict with the local kernel.
func (e *Engine) mergeWithConflictChecks(r *conntable.Record) {
	isOwn := r.Version.Node == e.selfID
	if isOwn && e.detectEarlierRun(r) && e.preferFoundEntry(r) {
		return
	}
	if isOwn && e.announceEndIfRemovedHere(r) {
		return
	}
	var old conntable.Record
	if e.hasNewerFoundEntry(r, &old) {
		e.announceFoundEntry(r.Version, &old)
		return
	}
	if e.isContested(r, &old) {
		e.reassertLocal(r, &old)
		return
	}
	if r.Version.Node == e.selfID && !e.isFromThisRun(r.Version) {
		r.Flags |= conntable.FlagRestored
	}
	// The kernel keeps a deleted template for a second, so a tombstone counts too.
	hadTemplate := r.Template && e.mirror.Lookup(r.Key, &old)
	res := e.mirror.Apply(r, conntable.ToKernel)
	e.mergeOutcomes[res.Outcome].Add(1)
	if e.tracer.IsActive() {
		e.tracer.TraceMerge(api.TraceFromPeer, r, &res)
	}
	if res.Outcome == conntable.Ended {
		e.reannounceEnd(r, res.Prev.Version)
		return
	}
	if hadTemplate && res.Outcome == conntable.Updated && !r.Deleted && old.Dest != r.Dest && !e.isServedHere(r) {
		e.templateReplacer.startReplacing(old.Connection)
	}
	e.noteServerChange(r, &res)
	markIfBulk(r, &res, e.clock.Now())
	if !e.dequeueIfRedundant(r, &res) {
		e.toKernel.pushResult(&res, res.Queued&conntable.ToKernel != 0)
	}
}

// reassertLocal rejects the peer's record r about a connection that this director serves. It
// announces the mirror's record old again with a version above r's, so that the peers adopt
// old too.
func (e *Engine) reassertLocal(r, old *conntable.Record) {
	e.peerRecordsRejected.Add(1)
	if !e.reassertLimiter.allow(&r.Key) {
		return
	}
	e.clock.Observe(r.Version.Clock)
	seen := old.Version
	old.Version = e.clock.Next()
	if !e.announceIfUnchanged(seen, old) {
		// The entry changed meanwhile, so decide again.
		e.mergeWithConflictChecks(r)
	}
}
