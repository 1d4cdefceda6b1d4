package engine

import (
	"time"

	"saru/conntable"
)

// announceEnd announces that r's connection has ended in the kernel. It does
// nothing if the mirror's entry has changed since r was read.
func (e *Engine) announceEnd(r *conntable.Record) {
	v := e.lateVersion(r.Version, e.clock.Now(), r.Timeout, r.Remaining)
	e.enqueue(e.table.DeleteIf(r, v, e.outQueues()))
}

// endsFor is how long the mirror goes on keeping the ends of connections after a
// peer was last missing. The session forgets a silent peer after 10 minutes, but
// that peer's kernel keeps an established TCP connection for 15.
const endsFor = 5 * time.Minute

// aloneFor is how long after its start a director without peers assumes that one is
// missing. The session remembers a silent peer equally long.
const aloneFor = 10 * time.Minute

// missesPeer reports whether there may be a director that this node does not hear, or
// that is not synced.
func (e *Engine) missesPeer() bool {
	return e.session.HasSilentOrUnsyncedPeer() || !e.session.HasLivePeer() && time.Since(e.started) < aloneFor
}

// keepEnds makes the mirror remember ended connections while a peer that missed
// their end may return. That peer was cut off, or its syncd was not running.
func (e *Engine) keepEnds() {
	if e.missesPeer() {
		e.missed = time.Now()
	}
	e.table.SetKeepEndMarkers(!e.missed.IsZero() && time.Since(e.missed) < endsFor)
}

// repeatEnd answers a peer's record r with a deletion, because the connection ended
// at version end. All peers know the end, so only its announcer answers. If that
// node is silent or has restarted, the others do.
func (e *Engine) repeatEnd(r *conntable.Record, end conntable.Version) {
	if r.Deleted || end.Node != e.self && e.session.IsAuthorStillUp(end) {
		return
	}
	gone := conntable.Record{Connection: r.Connection, Remaining: r.Remaining, Deleted: true}
	gone.Seq, gone.PEName, gone.PEData = nil, "", nil
	gone.Version = conntable.Version{Clock: end.Clock + 1, Node: e.self}
	// Version plus timeout must equal r's deadline.
	now := e.clock.Now()
	gone.Timeout = wholeSeconds(r.Remaining + time.Duration(now-min(gone.Version.Clock, now))*time.Microsecond)
	e.enqueue(e.table.Apply(&gone, e.outQueues()))
}
