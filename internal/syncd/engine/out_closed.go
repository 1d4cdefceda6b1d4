package engine

import (
	"sync"
	"sync/atomic"

	"saru/conntable"
	"saru/internal/syncd/source"
)

// A brief connection stays in the kernel's table for two minutes after its close, and the
// mirror lacks it. It may be only half closed, so it is announced at its next packet, which the
// source reports, or before a planned move. Nothing else announces it: the audit, Reconcile and
// the startup scan leave closed connections out.

// closedConns records whether the kernel has closed connections that the mirror lacks.
type closedConns struct {
	// wereLeftOut is true if any was ever left out, and areUnannounced if any was left out
	// since announceClosedConns last began.
	wereLeftOut, areUnannounced atomic.Bool
	// announcing is held by announceClosedConns (handover_closed.go).
	announcing sync.Mutex
	// requests wakes runClosedConnAnnouncer.
	requests chan struct{}
}

func (c *closedConns) noteLeftOut() {
	if !c.areUnannounced.Load() {
		c.wereLeftOut.Store(true)
		c.areUnannounced.Store(true)
	}
}

// mayLeaveOutClosedConns reports whether a closed connection can do without a record for now.
// Legacy directors take connections over without notice, so they get every record.
func (e *Engine) mayLeaveOutClosedConns() bool {
	k, ok := e.kernel.(source.WindowedKernel)
	return ok && k.ReportsLatePackets() && e.window.maxDelay.Load() > 0 && e.deferral == nil && !e.speaksLegacy()
}

// leavesOutClosedConns reports whether comparisons must expect closed connections that the
// mirror lacks. That is never so on a director that has always been quiet.
func (e *Engine) leavesOutClosedConns() bool {
	return e.closedConns.wereLeftOut.Load() && e.mayLeaveOutClosedConns()
}

// isClosedTCP reports whether c is a TCP connection that at least one side has closed.
func isClosedTCP(c *conntable.Connection) bool {
	return c.Protocol == source.TCP && !c.Template && isClosingState(c.Protocol, c.State)
}

// isAnnouncedAsClosed reports whether the mirror's record r tells the peers enough about the
// closed connection c: this director announced the key as closed, with the same real server.
func (e *Engine) isAnnouncedAsClosed(r *conntable.Record, c *conntable.Connection) bool {
	return !r.Deleted && r.Version.Node == e.selfID && r.Dest == c.Dest && isClosedTCP(&r.Connection)
}

// isLeftOut reports whether the kernel's entry c is closed, and may differ from the mirror's
// record r as it does. known is false if there is no record.
func (e *Engine) isLeftOut(c *conntable.Connection, r *conntable.Record, known bool) bool {
	if !isClosedTCP(c) || known && !e.isAnnouncedAsClosed(r, c) || !e.leavesOutClosedConns() {
		return false
	}
	if !known {
		e.closedConns.noteLeftOut()
	}
	return true
}
