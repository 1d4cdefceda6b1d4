package engine

import (
	"sync/atomic"
	"time"

	"saru/conntable"
	"saru/internal/ownership"
	"saru/internal/syncd/kernel"
)

// An entry that leaves the kernel's table before its deadline has either ended or
// is lost. It is lost if the connection may go on at another director: with
// net.ipv4.vs.expire_nodest_conn the kernel flushes the entries of a real server
// that is deleted, whatever their state (net/netfilter/ipvs/ip_vs_conn.c,
// ip_vs_expire_nodest_conn_flush).
//
// An end is announced, and the peers delete their entries. A loss concerns only
// this director. The record stays in the mirror, and is injected again like a peer's
// as soon as the kernel has its real server. When in doubt an entry is lost,
// because a stale entry only expires late, while a wrong deletion resets a client.

// losses is what the engine remembers about lost entries.
type losses struct {
	// possible is set for good once expire_nodest_conn was seen switched on. The
	// audit may notice a flush long after the setting was taken back.
	possible atomic.Bool
	// last is when a source last reported a lost entry, or nil.
	last atomic.Pointer[time.Time]
}

// hasEnded reports whether the absence of r from the kernel's table proves that the
// connection is over.
func (e *Engine) hasEnded(r *conntable.Record) bool {
	if !e.passedHere(r) {
		return false
	}
	// The owner is unknown, with a time, while the bucket moves.
	whose, since := e.owner.Of(time.Now(), &r.Key)
	if whose == ownership.Elsewhere || whose == ownership.Unknown && !since.IsZero() {
		return false
	}
	// A real server may be deleted and added again between two readings of the
	// services, so its presence proves nothing on a kernel that flushes entries.
	return ended(&r.Connection) || !e.losses.possible.Load() && !e.lacksServer(r)
}

// handleAbsence announces the end of r, which the kernel lacked at the given time, or
// else restores the entry. It reports whether the connection has ended.
func (e *Engine) handleAbsence(r *conntable.Record, at time.Time) bool {
	if e.hasEnded(r) && !ended(&r.Connection) {
		e.readServicesIfBefore(at) // The real server may have been deleted just now.
	}
	if e.hasEnded(r) {
		e.announceEnd(r)
		return true
	}
	if !ended(&r.Connection) {
		e.noteLoss(at)
		e.restore(r)
	}
	return false
}

// noteLoss makes the engine read the services before its next injection, and then
// more often for a while. An entry that is injected without its real server would
// keep sending clients to that server.
func (e *Engine) noteLoss(at time.Time) {
	if last := e.losses.last.Load(); last == nil || at.After(*last) {
		e.losses.last.Store(&at)
	}
	select {
	case e.watch.wake <- struct{}{}:
	default:
	}
}

// restore queues r for the kernel, which lacks it, even if this node announced r. It
// reports whether r was not queued yet.
func (e *Engine) restore(r *conntable.Record) bool {
	if r.Version.Node == e.self {
		e.table.MarkRestored(r.Key, r.Version)
	}
	return e.queueForKernel(&r.Key)
}

// kernelIsNewer reports whether r is a local update that the kernel still has. The
// kernel's entry is then at least as new as r, and r must not be injected.
func (e *Engine) kernelIsNewer(r *conntable.Record) bool {
	return e.isOurs(r.Version) && e.passedHere(r)
}

// abandonAfter is how long all directors must lack a real server before its lost
// connections end. By then a peer that has added the server again has said so.
const abandonAfter = 3 * servicesEvery

// endAbandoned ends the connections of real servers that no director has any more.
// They would otherwise return with their server, and count as its load until their
// timeout. The caller holds e.watch.mu.
func (e *Engine) endAbandoned(now time.Time) {
	if len(e.watch.removed) == 0 {
		return
	}
	abandoned := map[kernel.Target]struct{}{}
	unsure := e.missesPeer()
	for t, r := range e.watch.removed {
		switch {
		case unsure || e.session.PeerMayHaveService(r.item):
			r.lastSeen = now
			e.watch.removed[t] = r
		case now.Sub(r.lastSeen) >= abandonAfter:
			abandoned[t] = struct{}{}
			delete(e.watch.removed, t)
		}
	}
	if len(abandoned) == 0 {
		return
	}
	gone, ends := serversOf(abandoned), 0
	e.table.Each(func(r *conntable.Record) bool {
		if !r.Deleted && r.Version.Node == e.self && gone.has(r) && e.lacksServer(r) {
			e.announceEnd(r)
			ends++
		}
		return true
	})
	if ends > 0 {
		e.log.Info("ended the connections of real servers that no director has", "real_servers", len(abandoned), "connections", ends)
	}
}
