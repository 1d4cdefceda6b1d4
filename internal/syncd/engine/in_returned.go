package engine

import (
	"saru/conntable"
)

// Peers return this node's own records in pulls and repairs. Such a record may be from
// an earlier run, even if its version is above runStartClock: that run may have followed a
// peer's clock that is ahead of ours.

// detectEarlierRun reports whether r, a record of this node that a peer sent back, was made
// before syncd last started.
//
// Until this node is synced, a version that the mirror lacks is from an earlier run, as
// are all versions below it, so runStartClock moves past it. Afterwards our clock follows
// the peers' clocks too, and runStartClock alone decides.
func (e *Engine) detectEarlierRun(r *conntable.Record) bool {
	var mirrored conntable.Record
	switch {
	case !e.isFromThisRun(r.Version):
		return true
	case e.synced.Load() || e.mirror.Lookup(r.Key, &mirrored) && mirrored.Version.Compare(r.Version) >= 0:
		return false
	}
	for start := e.runStartClock.Load(); start <= r.Version.Clock && r.Version.Clock <= conntable.MaxClock; start = e.runStartClock.Load() {
		e.runStartClock.CompareAndSwap(start, r.Version.Clock+1)
	}
	return true
}

// setCertainRunStart records the clock value from which all versions with this node's ID were
// made by this syncd process. It does so once the mirror matches the peers' mirrors, because
// the mirror has then seen all versions from before the start.
func (e *Engine) setCertainRunStart() {
	if e.certainRunStartClock.Load() == 0 && e.Synced() && e.peerSession.MatchesSyncedPeers() {
		e.certainRunStartClock.Store(e.clock.Now())
	}
}

// isCertainlyFromThisRun is a stricter isFromThisRun. It rules out another director with
// this node's name, and an earlier run that looks later because of wrong wall clocks.
func (e *Engine) isCertainlyFromThisRun(v conntable.Version) bool {
	since := e.certainRunStartClock.Load()
	return v.Node == e.selfID && since != 0 && v.Clock >= since && !e.peerSession.HasSeenOwnName()
}

// announceEndIfRemovedHere handles a peer's copy of a connection that this run announced and
// has since removed, and reports whether r is such a copy. The peer missed the close, so a
// deletion is announced. Nothing is done once a full mirror has evicted entries, because this
// entry may be among them.
func (e *Engine) announceEndIfRemovedHere(r *conntable.Record) bool {
	if r.Deleted || r.Remaining <= nearExpiry || !e.isCertainlyFromThisRun(r.Version) || e.mirror.Lookup(r.Key, new(conntable.Record)) || e.countShed() > 0 {
		return false
	}
	res := e.mirror.Apply(r, 0)
	e.mergeOutcomes[res.Outcome].Add(1)
	switch res.Outcome {
	// No other update arrived meanwhile.
	case conntable.Added:
		v := e.clock.Next()
		if e.isRouted(&r.Key) {
			// The client may have used its port again at a director that this one does not hear.
			v.Clock = r.Version.Clock + 1
		}
		e.enqueue(e.mirror.DeleteIf(r, v, e.localUpdateQueues()))
	case conntable.Ended:
		e.reannounceEnd(r, res.Prev.Version)
	}
	return true
}
