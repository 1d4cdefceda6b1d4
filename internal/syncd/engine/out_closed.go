package engine

import (
	"context"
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
	// announceLock holds a token while announceClosedConns reads the table.
	announceLock chan struct{}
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
	return ok && k.ReportsLatePackets() && e.window.maxDelay.Load() > 0 && e.deferral == nil && e.legacyBridge == nil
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

// announceClosedConns queues the connections for the peers that were left out and may be only
// half closed. The window must be paused, or more would be left out meanwhile.
func (e *Engine) announceClosedConns(ctx context.Context) error {
	c := &e.closedConns
	select {
	case c.announceLock <- struct{}{}:
		defer func() { <-c.announceLock }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if !c.areUnannounced.Swap(false) {
		return nil
	}
	var readAt uint64
	_, err := e.readKernelTable(func() error {
		// A large table takes longer than one pause.
		e.pauseWindow(movePause)
		readAt = e.clock.Now()
		return ctx.Err()
	}, func(k *source.Entry) { e.announceClosedConn(k, readAt) })
	if err != nil {
		c.areUnannounced.Store(true)
	}
	return err
}

// announceClosedConn announces the kernel's entry k, read at the clock value readAt, if it is
// closed and the peers would not keep it as long as this director does.
func (e *Engine) announceClosedConn(k *source.Entry, readAt uint64) {
	source.ToMirrorForm(&k.Connection)
	if !isClosedTCP(&k.Connection) || k.State == source.TCPClose || k.Remaining <= nearExpiry || e.hasNoClient(&k.Connection) || !e.isMirrored(&k.Connection) {
		return
	}
	var old conntable.Record
	if e.mirror.Lookup(k.Key, &old) && (!e.isAnnouncedAsClosed(&old, &k.Connection) || k.Remaining <= old.Remaining+deadlineTolerance) {
		return
	}
	r := conntable.Record{Connection: k.Connection, Remaining: k.Remaining}
	r.Timeout = max(r.Timeout, k.Remaining)
	r.Version = e.backdatedVersion(old.Version, readAt, r.Timeout, r.Remaining)
	res := e.mirror.Apply(&r, e.localUpdateQueues())
	// There may be millions, and new connections must not wait behind them.
	res.Refresh = true
	e.countAndTraceLocalUpdate(&r, &res)
	e.enqueue(res)
}
