package engine

import (
	"slices"
	"time"

	"saru/conntable"
	"saru/internal/interdaemon/ownership"
	"saru/internal/syncd/source"
)

// isLongClosed reports whether r is of a TCP connection that was closed before any window that is
// still open began. A move brings very many such records (handover_closed.go).
func isLongClosed(r *conntable.Record) bool {
	return r.Timeout-r.Remaining > time.Second && !r.Deleted && isClosedTCP(&r.Connection)
}

// The kernel takes any injection, even over the entry of a newer connection from the same port. The
// mirror's versions prevent that only once the mirror knows the newer connection. So the injector
// first reads the pending events, and looks at the connections that the window holds.

// readPendingEvents is pollEvents even while the window is closed, as it is during a move. The goroutine
// that reads the events then may lag behind the injector, above all after a stall.
func (e *Engine) readPendingEvents() {
	if e.window.isOpen() {
		e.pollEvents()
	} else if k, ok := e.kernel.(source.WindowedKernel); ok {
		k.PollEvents()
	}
}

// predatesHeldConns reports whether r is older than all held connections, and one of them may have its key.
func (e *Engine) predatesHeldConns(r *conntable.Record, now uint64) bool {
	if isLongClosed(r) {
		return true
	}
	// Nearly all records are young, and need no search for their owner.
	isLate := !isYoungerThan(r.Version, maxCaptureLag+time.Duration(e.window.length.Load()), now)
	return isLate && !e.isRouted(&r.Key) && !e.isServedElsewhere(&r.Key)
}

// mustReplaceServer reports whether r must replace a kernel entry that has another real server. Where
// the port's connections may arrive now, such an entry may be a handshake that the kernel has not
// reported, and a long closed connection is not worth its loss.
//
// BUG(reuse): If that handshake has the same real server, it takes over the closed state, and so a
// short idle timeout. With BPF its SYN must arrive while the kernel is reading the injection.
func (e *Engine) mustReplaceServer(r *conntable.Record) bool {
	if !r.Moved || !isLongClosed(r) {
		return r.Moved
	}
	owner, since := e.ownership.OwnerOf(time.Now(), &r.Key)
	hasJustMoved := owner == ownership.OwnerUnknown && !since.IsZero()
	return owner != ownership.OwnedHere && !hasJustMoved
}

// dropReplacedByHeldConns removes the late records whose port a held connection uses again.
func (e *Engine) dropReplacedByHeldConns(recs []conntable.Record) []conntable.Record {
	w := &e.window
	if !w.isOpen() {
		return recs
	}
	if e.isReplacedByKey == nil {
		e.isReplacedByKey = map[conntable.Key]bool{}
	}
	isReplaced := e.isReplacedByKey
	defer clear(isReplaced)
	now := e.clock.Now()
	for i := range recs {
		if e.predatesHeldConns(&recs[i], now) {
			isReplaced[recs[i].Key] = false
		}
	}
	if len(isReplaced) == 0 {
		return recs
	}
	w.mu.Lock()
	for key := range w.held.keys {
		if _, ok := isReplaced[key]; ok {
			isReplaced[key] = true
		}
	}
	w.mu.Unlock()
	return slices.DeleteFunc(recs, func(r conntable.Record) bool { return isReplaced[r.Key] })
}
