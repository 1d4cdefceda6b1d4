package engine

import (
	"sync"
	"time"

	"saru/conntable"
	"saru/internal/ownership"
	"saru/internal/syncd/source"
	"saru/internal/task"
)

// An entry that leaves the kernel's table before its deadline has either ended or
// is lost. It is lost if the connection may go on at another director: with
// net.ipv4.vs.expire_nodest_conn the kernel flushes the entries of a real server
// that is deleted, whatever their state (net/netfilter/ipvs/ip_vs_conn.c,
// ip_vs_expire_nodest_conn_flush).
//
// An end is announced, and the peers delete their entries. A loss concerns only
// this director. The record stays in the mirror, and is injected again like a peer's
// as soon as the kernel has its real server. When in doubt nothing is announced,
// because a stale entry only expires late, while a wrong deletion resets a client.
//
// lost_servers.go handles the losses that only the services show.

// An absenceCause is the reason why the kernel lacks a mirrored entry.
type absenceCause uint8

const (
	// causeEnded means that the connection is over.
	causeEnded absenceCause = iota
	// causeLost means that the kernel must get the entry again.
	causeLost
	// causeUnknown means that either the connection has ended unseen, or its real server was
	// deleted and added again.
	causeUnknown
)

// causeOfAbsence decides why the kernel's table lacks r. Except for a closed connection, the
// result is valid only if the services were read after the entry was missed.
func (e *Engine) causeOfAbsence(r *conntable.Record) absenceCause {
	// While the bucket moves, the owner is unknown and since is not zero.
	owner, since := e.owners.OwnerOf(time.Now(), &r.Key)
	switch {
	case !e.isFromLocalKernel(r), owner == ownership.Elsewhere, owner == ownership.Unknown && !since.IsZero():
		return causeLost
	case hasEnded(&r.Connection):
		return causeEnded
	case e.lacksServer(r):
		return causeLost
	case e.watch.everFlushed.Load():
		return causeUnknown
	}
	return causeEnded
}

// restore queues r for the kernel, which lacks it, even if this node announced r. It
// reports whether r was not queued yet.
func (e *Engine) restore(r *conntable.Record) bool {
	if r.Version.Node == e.self {
		e.table.MarkRestored(r.Key, r.Version)
	}
	return e.queueForKernel(&r.Key)
}

// isCurrentInKernel reports whether r is a local update that the kernel still has. The
// kernel's entry is then at least as new as r, and r must not be injected.
func (e *Engine) isCurrentInKernel(r *conntable.Record) bool {
	return e.isFromThisRun(r.Version) && e.isFromLocalKernel(r)
}

// maxPendingExpiries bounds the early expiries that wait for a reading of the services. Beyond
// that number, only an expiry's real server is noted.
const maxPendingExpiries = 1 << 16

// pendingExpiries holds the open connections whose entries a source has reported as gone. They
// wait for the next reading of the services, because an entry that is injected without its
// real server would keep sending clients there.
type pendingExpiries struct {
	mu      sync.Mutex
	waiting []expiry
	// overflow has the real servers of the expiries that found no room.
	overflow    map[source.Target]bool
	lastAddedAt time.Time
}

type expiry struct {
	key     conntable.Key
	version conntable.Version
}

// noteExpiry handles a source's report that r's entry has left the kernel's table.
func (e *Engine) noteExpiry(r *conntable.Record) {
	if hasEnded(&r.Connection) {
		if e.causeOfAbsence(r) == causeEnded {
			e.announceEnd(r)
		}
		return
	}
	x := &e.expiries
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.lastAddedAt = time.Now(); len(x.waiting) < maxPendingExpiries {
		x.waiting = append(x.waiting, expiry{r.Key, r.Version})
	} else if s := e.servers.Load(); s != nil {
		if t, _, ok := s.present.targetOf(r); ok {
			x.overflow[t] = true
		}
	}
	task.Wake(e.watch.wake)
}

// state returns how many expiries wait, and when the last one came.
func (x *pendingExpiries) state() (waiting int, last time.Time) {
	x.mu.Lock()
	defer x.mu.Unlock()
	return len(x.waiting), x.lastAddedAt
}

// take removes and returns the first n expiries, and the overflow.
func (x *pendingExpiries) take(n int) (first []expiry, overflow map[source.Target]bool) {
	x.mu.Lock()
	defer x.mu.Unlock()
	first, overflow = x.waiting[:n:n], x.overflow
	if x.waiting, x.overflow = x.waiting[n:], map[source.Target]bool{}; len(x.waiting) == 0 {
		x.waiting = nil
	}
	return first, overflow
}

// resolveExpiries ends or restores the first n waiting connections, unless they have changed.
// Nothing is restored while the kernel drops entries to survive a flood.
func (e *Engine) resolveExpiries(n int, services *source.Services) {
	var r conntable.Record
	first, overflow := e.expiries.take(n)
	for _, x := range first {
		switch {
		case !e.table.Lookup(x.key, &r) || r.Deleted || r.Version != x.version:
		case e.causeOfAbsence(&r) == causeEnded:
			e.announceEnd(&r)
		// The source would have reported a close, so even an entry with causeUnknown is lost.
		case !services.DropsEntries:
			e.restore(&r)
		}
	}
	if len(overflow) > 0 && services.FlushesOnDelete && !services.DropsEntries {
		e.restoreMatching(func(t source.Target, _ *conntable.Record) bool { return overflow[t] })
	}
}
