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

// A deletion is a real server whose connections may still be served elsewhere.
type deletion struct {
	item     string    // Peers list the real server under this name.
	lastSeen time.Time // when some director last may have had it
}

// shrunken holds the real servers whose number of entries has halved. They may have been
// deleted and added again between two readings.
type shrunken struct {
	// servers is true for those that lost half of their active connections too. When a server
	// resets its connections, they become inactive some readings before they go.
	servers map[source.Target]bool
	missing int       // the entries that they have lost
	checked time.Time // when the mirror was last searched for them
}

// noteFlushes looks for signs that the kernel has flushed entries since the last reading.
func (e *Engine) noteFlushes(before, now *source.Services) {
	w := e.watch
	for t := range before.Targets {
		_, there := now.Targets[t]
		switch had, has := before.Entries[t], now.Entries[t]; {
		case !there && len(w.deletions) < maxDeleted:
			w.deletions[t] = deletion{t.ItemName(), time.Now()}
			delete(w.shrunken.servers, t)
		case there && 2*has.All < had.All && len(w.shrunken.servers) < maxDeleted:
			w.shrunken.servers[t] = w.shrunken.servers[t] || 2*has.Active < had.Active
			w.shrunken.missing += had.All - has.All
		}
	}
}

// restoreShrunken restores the entries of each shrunken real server that has less than half
// of what the mirror has for it. When connections simply end, the mirror shrinks too.
//
// That takes a walk of the whole mirror, and little-used servers shrink all the time. So
// unless it is urgent, a loss of few entries waits for as long as a refresh round takes.
func (e *Engine) restoreShrunken(now *source.Services, urgent bool) {
	const fewEntries = 64 // one in so many
	s, entries := e.watch.shrunken, e.entries()
	if len(s.servers) == 0 || !urgent && s.missing < entries/fewEntries && time.Since(s.checked) < roundTime(entries) {
		return
	}
	e.watch.shrunken = shrunken{servers: map[source.Target]bool{}, checked: time.Now()}
	suspect := func(t source.Target, r *conntable.Record) bool {
		lostActive, ok := s.servers[t]
		return ok && (lostActive || !source.CountsActive(&r.Connection)) && !isHandshake(r)
	}
	mirrored := map[source.Target]int{}
	e.eachWithServer(func(t source.Target, r *conntable.Record) {
		if suspect(t, r) {
			mirrored[t]++
		}
	})
	maps.DeleteFunc(s.servers, func(t source.Target, _ bool) bool { return 2*now.Entries[t].All >= mirrored[t] })
	if len(s.servers) > 0 {
		e.restoreAll(suspect)
	}
}

// eachWithServer calls fn for each live record that is older than the last reading of the
// services, and whose real server the kernel has.
func (e *Engine) eachWithServer(fn func(source.Target, *conntable.Record)) {
	present, read := &e.servers.Load().present, e.clock.At(e.watch.readAt)
	e.table.Each(func(r *conntable.Record) bool {
		if r.Deleted || r.Remaining <= dying || r.Version.Clock > read || !e.takes(&r.Connection) {
			return true
		}
		if t, _, ok := present.targetOf(r); ok {
			fn(t, r)
		}
		return true
	})
}

// restoreAll restores the records that lost selects.
func (e *Engine) restoreAll(lost func(source.Target, *conntable.Record) bool) {
	n := uint64(0)
	e.eachWithServer(func(t source.Target, r *conntable.Record) {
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

// abandonAfter is how long all directors must lack a real server before its lost
// connections end. By then a peer that has added the server again has said so.
const abandonAfter = 3 * servicesEvery

// endAbandoned ends the connections of real servers that no director has any more.
// They would otherwise return with their server, and count as its load until their
// timeout.
func (e *Engine) endAbandoned() {
	if len(e.watch.deletions) == 0 {
		return
	}
	// Legacy directors do not publish their services.
	now, unsure := time.Now(), e.bridge != nil || e.missesPeer()
	abandoned := map[source.Target]bool{}
	for t, d := range e.watch.deletions {
		switch {
		case unsure || e.session.PeerMayHaveService(d.item):
			e.watch.deletions[t] = deletion{d.item, now}
		case now.Sub(d.lastSeen) >= abandonAfter:
			abandoned[t] = true
			delete(e.watch.deletions, t)
		}
	}
	if len(abandoned) == 0 {
		return
	}
	all, ends := e.servers.Load(), 0
	e.table.Each(func(r *conntable.Record) bool {
		if t, ok := all.deletedTargetOf(r); ok && abandoned[t] && !r.Deleted && e.speaksFor(r) {
			e.announceEnd(r)
			ends++
		}
		return true
	})
	if ends > 0 {
		e.log.Info("ended the connections of real servers that no director has", "real_servers", len(abandoned), "connections", ends)
	}
}

// speaksFor reports whether it is this node's task to announce what follows from r. That is the owner's,
// or else the last announcer's, or everybody's if that one has gone or restarted.
func (e *Engine) speaksFor(r *conntable.Record) bool {
	if whose, _ := e.owner.OwnerOf(time.Now(), &r.Key); whose != ownership.Unknown {
		return whose == ownership.Here
	}
	return r.Version.Node == e.self || !e.session.IsAuthorStillUp(r.Version)
}
