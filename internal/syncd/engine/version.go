package engine

import "saru/conntable"

// isOurs reports whether v is the version of a local update of this run.
func (e *Engine) isOurs(v conntable.Version) bool {
	return v.Node == e.self && v.Clock >= e.runStart.Load()
}

// announcedHere reports whether r has a version of this node, other than that of a found
// entry.
func (e *Engine) announcedHere(r *conntable.Record) bool {
	return r.Version.Node == e.self && r.Version.Clock >= conntable.LiveClock
}

// surelyOurs reports whether this run certainly made v. Unlike isOurs it rules out
// another director with our name, and an earlier run that looks later because of
// wrong wall clocks.
func (e *Engine) surelyOurs(v conntable.Version) bool {
	since := e.surelyOursFrom.Load()
	return v.Node == e.self && since != 0 && v.Clock >= since && !e.session.HasSeenOwnName()
}

// becomeSure records the clock from which on all versions with our name are from
// this run. Once our table matches the peers', we have seen the versions of all
// earlier runs.
func (e *Engine) becomeSure() {
	if e.surelyOursFrom.Load() == 0 && e.Synced() && e.session.MatchesSyncedPeers() {
		e.surelyOursFrom.Store(e.clock.Now())
	}
}

// ofThisRun reports whether this run made r, a record with our name that a peer sent.
//
// The start time alone cannot decide: an earlier run may have followed a peer's
// clock that is ahead of ours. So a version that we do not know is from an earlier
// run, as are all below it, and born moves past it. Once we are synced, our clock
// follows the peers' too.
func (e *Engine) ofThisRun(r *conntable.Record) bool {
	var have conntable.Record
	switch {
	case !e.isOurs(r.Version):
		return false
	case e.synced.Load() || e.table.Lookup(r.Key, &have) && have.Version.Compare(r.Version) >= 0:
		return true
	}
	for born := e.runStart.Load(); born <= r.Version.Clock && r.Version.Clock <= conntable.MaxClock; born = e.runStart.Load() {
		e.runStart.CompareAndSwap(born, r.Version.Clock+1)
	}
	return false
}

// ofEarlierRun reports whether an earlier run of this node announced r.
func (e *Engine) ofEarlierRun(r *conntable.Record) bool {
	return r.Version.Node == e.self && r.Version.Clock >= conntable.LiveClock && !e.isOurs(r.Version)
}

// predatesRun reports whether r was announced before this run started. Entries found
// in the local kernel do not count, unless a peer gave them back.
func (e *Engine) predatesRun(r *conntable.Record) bool {
	return r.Version.Clock < e.runStart.Load() && (!e.passedHere(r) || r.Version.Clock >= conntable.LiveClock)
}
