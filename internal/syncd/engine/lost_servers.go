package engine

import (
	"maps"
	"time"

	"saru/conntable"
	"saru/internal/ownership"
	"saru/internal/syncd/source"
)

// The functions of this file run during a reading of the services, with e.watch.mu held,
// and only on a kernel that flushes the entries of deleted real servers.

// A deletedServer is a deleted real server whose connections may still be served elsewhere.
type deletedServer struct {
	// itemName is the name under which peers list the real server.
	itemName string
	// lastSeenAt is the last time at which some director may have had the real server.
	lastSeenAt time.Time
}

// shrunkenServers holds the real servers whose number of entries has halved. They may have
// been deleted and added again between two readings.
type shrunkenServers struct {
	// servers maps each of them to whether it lost half of its active connections too. When a
	// server resets its connections, they become inactive some readings before they leave the
	// table.
	servers map[source.Target]bool
	// lostEntries is how many entries the servers have lost.
	lostEntries int
	// checkedAt is when the mirror was last searched for their entries.
	checkedAt time.Time
}

// noteFlushes looks for signs that the kernel has flushed entries since the last reading.
func (e *Engine) noteFlushes(before, current *source.Services) {
	w := e.watch
	for t := range before.Targets {
		_, there := current.Targets[t]
		switch had, has := before.Entries[t], current.Entries[t]; {
		case !there && len(w.deletions) < maxDeletedServers:
			w.deletions[t] = deletedServer{t.ItemName(), time.Now()}
			delete(w.shrunken.servers, t)
		case there && 2*has.All < had.All && len(w.shrunken.servers) < maxDeletedServers:
			w.shrunken.servers[t] = w.shrunken.servers[t] || 2*has.Active < had.Active
			w.shrunken.lostEntries += had.All - has.All
		}
	}
}

// restoreShrunkenServers restores the entries of each shrunken real server that has less than half
// of what the mirror has for it. When connections simply end, the mirror shrinks too.
//
// That takes a walk of the whole mirror, and little-used servers shrink all the time. So
// unless urgent is set, a loss of few entries waits for as long as a refresh round takes.
func (e *Engine) restoreShrunkenServers(services *source.Services, urgent bool) {
	// A loss of less than one entry in so many counts as small.
	const fewEntries = 64
	s, entries := e.watch.shrunken, e.mirrorSize()
	if len(s.servers) == 0 || !urgent && s.lostEntries < entries/fewEntries && time.Since(s.checkedAt) < refreshRoundTime(entries) {
		return
	}
	e.watch.shrunken = shrunkenServers{servers: map[source.Target]bool{}, checkedAt: time.Now()}
	suspect := func(t source.Target, r *conntable.Record) bool {
		lostActive, ok := s.servers[t]
		return ok && (lostActive || !source.CountsActive(&r.Connection)) && !isHandshake(r)
	}
	mirrored := map[source.Target]int{}
	e.forEachRecordWithServer(func(t source.Target, r *conntable.Record) {
		if suspect(t, r) {
			mirrored[t]++
		}
	})
	maps.DeleteFunc(s.servers, func(t source.Target, _ bool) bool { return 2*services.Entries[t].All >= mirrored[t] })
	if len(s.servers) > 0 {
		e.restoreMatching(suspect)
	}
}

// forEachRecordWithServer calls fn for each live record that is older than the last reading of the
// services, and whose real server the kernel has.
func (e *Engine) forEachRecordWithServer(fn func(source.Target, *conntable.Record)) {
	present, read := &e.servers.Load().present, e.clock.At(e.watch.readAt)
	e.table.Each(func(r *conntable.Record) bool {
		if r.Deleted || r.Remaining <= nearExpiry || r.Version.Clock > read || !e.isMirrored(&r.Connection) {
			return true
		}
		if t, _, ok := present.targetOf(r); ok {
			fn(t, r)
		}
		return true
	})
}

// restoreMatching restores the records that lost selects.
func (e *Engine) restoreMatching(lost func(source.Target, *conntable.Record) bool) {
	n := uint64(0)
	e.forEachRecordWithServer(func(t source.Target, r *conntable.Record) {
		if lost(t, r) && e.restore(r) {
			n++
		}
	})
	if n > 0 {
		e.reinjected.Add(n)
		e.log.Info("real servers lost their entries; injecting them again", "connections", n)
	}
}

// isHandshake reports whether r is a half-open TCP connection. A SYN flood makes many of
// them, and the kernel may drop them without a flush.
func isHandshake(r *conntable.Record) bool {
	return r.Protocol == source.TCP && r.State == source.TCPSynRecv && !r.Template
}

// abandonAfter is how long all directors must lack a real server before its lost connections
// end. By then, a peer that has added the server again has published that.
const abandonAfter = 3 * servicesPollInterval

// endAbandonedConns ends the connections of real servers that no director has any more.
// They would otherwise return with their server, and count as its load until their
// timeout.
func (e *Engine) endAbandonedConns() {
	if len(e.watch.deletions) == 0 {
		return
	}
	// Legacy directors do not publish their services.
	now, unsure := time.Now(), e.bridge != nil || e.mayLackPeer()
	abandoned := map[source.Target]bool{}
	for t, d := range e.watch.deletions {
		switch {
		case unsure || e.session.PeerMayHaveService(d.itemName):
			e.watch.deletions[t] = deletedServer{d.itemName, now}
		case now.Sub(d.lastSeenAt) >= abandonAfter:
			abandoned[t] = true
			delete(e.watch.deletions, t)
		}
	}
	if len(abandoned) == 0 {
		return
	}
	all, ends := e.servers.Load(), 0
	e.table.Each(func(r *conntable.Record) bool {
		if t, ok := all.deletedTargetOf(r); ok && abandoned[t] && !r.Deleted && e.isResponsibleFor(r) {
			e.announceEnd(r)
			ends++
		}
		return true
	})
	if ends > 0 {
		e.log.Info("ended the connections of real servers that no director has", "real_servers", len(abandoned), "connections", ends)
	}
}

// isResponsibleFor reports whether this node must announce the changes that follow from r.
// That is the task of the connection's owner. If the owner is unknown, it is the last
// announcer's task, or every node's if the last announcer has gone or restarted.
func (e *Engine) isResponsibleFor(r *conntable.Record) bool {
	if owner, _ := e.owners.OwnerOf(time.Now(), &r.Key); owner != ownership.Unknown {
		return owner == ownership.Here
	}
	return r.Version.Node == e.self || !e.session.IsAuthorStillUp(r.Version)
}
