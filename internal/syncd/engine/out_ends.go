package engine

import (
	"time"

	"saru/conntable"
)

// announceEnd announces that r's connection has ended in the kernel. It does
// nothing if the mirror's entry has changed since r was read.
func (e *Engine) announceEnd(r *conntable.Record) {
	v := e.backdatedVersion(r.Version, e.clock.Now(), r.Timeout, r.Remaining)
	res := e.mirror.DeleteIf(r, v, e.localUpdateQueues())
	// A real server's connections end all at once, and new ones must not wait behind them.
	res.Refresh = true
	e.enqueue(res)
}

// endMarkerRetention is how long the mirror goes on remembering ended connections after a peer
// was last missing. The session forgets a silent peer after 10 minutes, but that peer's kernel
// keeps an established TCP connection for 15.
const endMarkerRetention = 5 * time.Minute

// assumeMissingPeerFor is how long after its start a director without peers assumes that a
// peer is missing. The session remembers a silent peer equally long.
const assumeMissingPeerFor = 10 * time.Minute

// mayBeMissingPeer reports whether there may be a director that this node does not hear, or
// that is not synced.
func (e *Engine) mayBeMissingPeer() bool {
	return e.peerSession.HasSilentOrUnsyncedPeer() || !e.peerSession.HasLivePeer() && time.Since(e.startedAt) < assumeMissingPeerFor
}

// updateEndMarkerRetention makes the mirror remember ended connections for as long as a peer that
// missed their end may return. Such a peer was cut off, or its syncd was not running.
func (e *Engine) updateEndMarkerRetention() {
	if e.mayBeMissingPeer() {
		e.peerMissingAt = time.Now()
	}
	e.mirror.SetKeepEndMarkers(!e.peerMissingAt.IsZero() && time.Since(e.peerMissingAt) < endMarkerRetention)
}

// reannounceEnd sends a deletion in answer to a peer's record r of a connection that has
// already ended, at version end. All other peers know of the end, so only the node that
// announced it answers. If that node is silent or has restarted, the others answer.
func (e *Engine) reannounceEnd(r *conntable.Record, end conntable.Version) {
	if r.Deleted || end.Node != e.selfID && e.peerSession.IsAuthorStillUp(end) {
		return
	}
	tombstone := conntable.Record{Connection: r.Connection, Remaining: r.Remaining, Deleted: true}
	tombstone.Seq = nil
	tombstone.PEName = ""
	tombstone.PEData = nil
	tombstone.Version = conntable.Version{Clock: end.Clock + 1, Node: e.selfID}
	// Peers compute the deadline as version plus timeout, so choose the timeout that gives r's
	// deadline.
	now := e.clock.Now()
	tombstone.Timeout = ceilToSeconds(r.Remaining + time.Duration(now-min(tombstone.Version.Clock, now))*time.Microsecond)
	e.enqueue(e.mirror.Apply(&tombstone, e.localUpdateQueues()))
}
