package engine

import (
	"maps"
	"sync"
	"time"

	"saru/conntable"
	"saru/internal/base/task"
	"saru/internal/interdaemon/ownership"
	"saru/internal/syncd/source"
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
	// absentBecauseEnded means that the connection is over.
	absentBecauseEnded absenceCause = iota
	// absentBecauseLost means that the kernel removed the entry although its connection may
	// live on, so the entry must be injected again.
	absentBecauseLost
	// absentForUnknownCause means that either the connection has ended unseen, or its real server was
	// deleted and added again.
	absentForUnknownCause
)

// causeOfAbsence decides why the kernel's table lacks r. Except for a closed connection, the
// result is valid only if the services were read after the entry was missed.
func (e *Engine) causeOfAbsence(r *conntable.Record) absenceCause {
	// While the bucket moves, the owner is unknown and since is not zero.
	owner, since := e.ownership.OwnerOf(time.Now(), &r.Key)
	switch {
	case !e.isFromLocalKernel(r), owner == ownership.OwnedElsewhere, owner == ownership.OwnerUnknown && !since.IsZero():
		return absentBecauseLost
	case hasEnded(&r.Connection):
		return absentBecauseEnded
	case e.isRouted(&r.Key), e.kernelLacksServer(r):
		return absentBecauseLost
	case e.serviceWatch.kernelMayFlush.Load():
		return absentForUnknownCause
	}
	return absentBecauseEnded
}

// restoreToKernel queues r for injection because the kernel has lost its entry, even if r came
// from this node's own kernel. It reports whether r was not queued yet.
func (e *Engine) restoreToKernel(r *conntable.Record) bool {
	if r.Version.Node == e.selfID {
		e.mirror.MarkRestored(r.Key, r.Version)
	}
	return e.queueForKernel(&r.Key)
}

// isCurrentInKernel reports whether r is a local update that the kernel still has. The
// kernel's entry is then at least as new as r, and r must not be injected.
func (e *Engine) isCurrentInKernel(r *conntable.Record) bool {
	return e.isFromThisRun(r.Version) && e.isFromLocalKernel(r)
}

// maxPendingExpiries bounds the entries that left the kernel before their deadline and wait
// for the next reading of the services. Beyond that number, only the entry's real server is
// noted.
const maxPendingExpiries = 1 << 16

// pendingExpiries holds the open connections whose entries a source has reported as gone. They
// wait for the next reading of the services, because an entry that is injected without its
// real server would keep sending clients there.
type pendingExpiries struct {
	mu    sync.Mutex
	queue []earlyExpiry
	// overflowedServers has the real servers of the expiries that exceeded maxPendingExpiries.
	overflowedServers map[source.Target]bool
	lastAddedAt       time.Time
}

type earlyExpiry struct {
	key     conntable.Key
	version conntable.Version
}

// handleKernelExpiry handles a source's report that r's entry has left the kernel's table.
func (e *Engine) handleKernelExpiry(r *conntable.Record) {
	if hasEnded(&r.Connection) {
		if e.causeOfAbsence(r) == absentBecauseEnded {
			e.announceEnd(r)
		}
		return
	}
	x := &e.pendingExpiries
	x.mu.Lock()
	defer x.mu.Unlock()
	x.lastAddedAt = time.Now()
	if len(x.queue) < maxPendingExpiries {
		x.queue = append(x.queue, earlyExpiry{r.Key, r.Version})
	} else if s := e.realServers.Load(); s != nil {
		if t, _, ok := s.present.targetOf(r); ok {
			x.overflowedServers[t] = true
		}
	}
	task.Wake(e.serviceWatch.readRequests)
}

// countAndLastAddedAt returns how many expiries wait, and when the last one came.
func (e *pendingExpiries) countAndLastAddedAt() (waiting int, last time.Time) {
	e.mu.Lock()
	defer e.mu.Unlock()
	return len(e.queue), e.lastAddedAt
}

// dequeue removes and returns the oldest n expiries, and the real servers of those that found
// no room.
func (e *pendingExpiries) dequeue(n int) (first []earlyExpiry, overflow map[source.Target]bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	first, overflow = e.queue[:n:n], e.overflowedServers
	e.queue, e.overflowedServers = e.queue[n:], map[source.Target]bool{}
	if len(e.queue) == 0 {
		e.queue = nil
	}
	return first, overflow
}

// resolveExpiries decides about the oldest n entries that left the kernel early: it announces
// the connection's end, or injects the entry again. It skips entries that have changed since.
// Nothing is injected while the kernel drops entries to survive a flood.
func (e *Engine) resolveExpiries(n int, services *source.Services) {
	var r conntable.Record
	first, overflow := e.pendingExpiries.dequeue(n)
	var yielder task.Yielder
	for _, x := range first {
		yielder.Step()
		switch {
		case !e.mirror.Lookup(x.key, &r) || r.Deleted || r.Version != x.version:
		case e.causeOfAbsence(&r) == absentBecauseEnded:
			e.announceEnd(&r)
		// The source would have reported a close, so even an entry with absentForUnknownCause is lost.
		case !services.DropsRandomEntries:
			e.restoreToKernel(&r)
		}
	}
	// The entries of a server that is still missing wait for its return, and need no search now.
	maps.DeleteFunc(overflow, func(t source.Target, _ bool) bool {
		_, isPresent := services.Targets[t]
		return !isPresent
	})
	if len(overflow) > 0 && services.FlushesDeletedServers && !services.DropsRandomEntries {
		e.restoreMatching(func(t source.Target, _ *conntable.Record) bool { return overflow[t] })
	}
}
