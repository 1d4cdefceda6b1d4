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

// A fate says what the absence of an entry means.
type fate uint8

const (
	fateEnded  fate = iota // The connection is over.
	fateLost               // The kernel must get the entry again.
	fateUnsure             // The connection has ended unseen, or its real server was deleted and added again.
)

// fateOf judges the absence of r from the kernel's table. Except for a closed connection,
// the result is valid only if the services were read after the entry was missed.
func (e *Engine) fateOf(r *conntable.Record) fate {
	// The owner is unknown, with a time, while the bucket moves.
	whose, since := e.owner.OwnerOf(time.Now(), &r.Key)
	switch {
	case !e.passedHere(r), whose == ownership.Elsewhere, whose == ownership.Unknown && !since.IsZero():
		return fateLost
	case ended(&r.Connection):
		return fateEnded
	case e.lacksServer(r):
		return fateLost
	case e.watch.everFlushed.Load():
		return fateUnsure
	}
	return fateEnded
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

// maxExpiries bounds the early expiries that wait for a reading of the services. Of
// further ones only the real server is noted.
const maxExpiries = 1 << 16

// expiries are the open connections whose entries a source has reported as gone. They wait
// for the next reading of the services, because an entry that is injected without its real
// server would keep sending clients there.
type expiries struct {
	mu      sync.Mutex
	waiting []expiry
	// overflow has the real servers of the expiries that found no room.
	overflow map[source.Target]bool
	last     time.Time
}

type expiry struct {
	key     conntable.Key
	version conntable.Version
}

// noteExpiry handles a source's report that r's entry has left the kernel's table.
func (e *Engine) noteExpiry(r *conntable.Record) {
	if ended(&r.Connection) {
		if e.fateOf(r) == fateEnded {
			e.announceEnd(r)
		}
		return
	}
	x := &e.expiries
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.last = time.Now(); len(x.waiting) < maxExpiries {
		x.waiting = append(x.waiting, expiry{r.Key, r.Version})
	} else if s := e.servers.Load(); s != nil {
		if t, _, ok := s.present.targetOf(r); ok {
			x.overflow[t] = true
		}
	}
	task.Wake(e.watch.wake)
}

// state returns how many expiries wait, and when the last one came.
func (x *expiries) state() (waiting int, last time.Time) {
	x.mu.Lock()
	defer x.mu.Unlock()
	return len(x.waiting), x.last
}

// take removes and returns the first n expiries, and the overflow.
func (x *expiries) take(n int) (first []expiry, overflow map[source.Target]bool) {
	x.mu.Lock()
	defer x.mu.Unlock()
	first, overflow = x.waiting[:n:n], x.overflow
	if x.waiting, x.overflow = x.waiting[n:], map[source.Target]bool{}; len(x.waiting) == 0 {
		x.waiting = nil
	}
	return first, overflow
}

// resolveExpiries ends or restores the first n waiting connections, unless they have changed.
// While the kernel drops entries to survive a flood, it does not get them back.
func (e *Engine) resolveExpiries(n int, now *source.Services) {
	var r conntable.Record
	first, overflow := e.expiries.take(n)
	for _, x := range first {
		switch {
		case !e.table.Lookup(x.key, &r) || r.Deleted || r.Version != x.version:
		case e.fateOf(&r) == fateEnded:
			e.announceEnd(&r)
		case !now.Drops: // The source would have reported a close, so even an unsure entry is lost.
			e.restore(&r)
		}
	}
	if len(overflow) > 0 && now.Flushes && !now.Drops {
		e.restoreAll(func(t source.Target, _ *conntable.Record) bool { return overflow[t] })
	}
}
