package engine

import (
	"saru/conntable"
)

// Peers return this node's own records in pulls and repairs. Such a record may be from
// an earlier run, even if its version is above runStart: that run may have followed a
// peer's clock that is ahead of ours.

// detectEarlierRun reports whether r, a returned record, was not made by this run.
//
// Until this node is synced, a version that the mirror lacks is from an earlier run, as
// are all versions below it, so runStart moves past it. Afterwards our clock follows
// the peers' clocks too, and runStart alone decides.
func (e *Engine) detectEarlierRun(r *conntable.Record) bool {
	var mirrored conntable.Record
	switch {
	case !e.isFromThisRun(r.Version):
		return true
	case e.synced.Load() || e.table.Lookup(r.Key, &mirrored) && mirrored.Version.Compare(r.Version) >= 0:
		return false
	}
	for start := e.runStart.Load(); start <= r.Version.Clock && r.Version.Clock <= conntable.MaxClock; start = e.runStart.Load() {
		e.runStart.CompareAndSwap(start, r.Version.Clock+1)
	}
	return true
}

// setCertainRunStart records the clock from which all versions with this node's name are
// from this run. Once the mirror matches the peers' mirrors, it has seen the versions
// of all earlier runs.
func (e *Engine) setCertainRunStart() {
	if e.certainRunStart.Load() == 0 && e.Synced() && e.session.MatchesSyncedPeers() {
		e.certainRunStart.Store(e.clock.Now())
	}
}

// isCertainlyFromThisRun is a stricter isFromThisRun. It rules out another director with
// this node's name, and an earlier run that looks later because of wrong wall clocks.
func (e *Engine) isCertainlyFromThisRun(v conntable.Version) bool {
	since := e.certainRunStart.Load()
	return v.Node == e.self && since != 0 && v.Clock >= since && !e.session.HasSeenOwnName()
}

// endIfRemovedHere handles a peer's copy of a connection that this run announced and has since
// removed, and reports whether r is such a copy. The peer missed the close, so a deletion is
// announced. Nothing is done once a full mirror has evicted entries, because this entry may be
// among them.
func (e *Engine) endIfRemovedHere(r *conntable.Record) bool {
	if r.Deleted || r.Remaining <= nearExpiry || !e.isCertainlyFromThisRun(r.Version) || e.table.Lookup(r.Key, new(conntable.Record)) || e.table.Evictions() > 0 {
		return false
	}
	res := e.table.Apply(r, 0)
	e.outcomes[res.Outcome].Add(1)
	switch res.Outcome {
	// No other update arrived meanwhile.
	case conntable.Added:
		e.enqueue(e.table.DeleteIf(r, e.clock.Next(), e.outQueues()))
	case conntable.Ended:
		e.repeatEnd(r, res.Prev.Version)
	}
	return true
}
