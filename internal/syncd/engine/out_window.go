package engine

import (
	"sync"
	"sync/atomic"
	"time"

	"saru/conntable"
	"saru/internal/base/task"
	"saru/internal/syncd/api"
	"saru/internal/syncd/source"
	"saru/ipvs/usersync"
)

// syncThreadsLag is how long the kernel's sync threads may keep a report: until the tap's next
// beat. That time counts towards sync.max_delay.
const syncThreadsLag = 50 * time.Millisecond

// A sendWindow gathers a busy director's updates. While its length is above 0, runSender alone
// reads the events and sends them, at fixed intervals, and young TCP connections wait in held.
type sendWindow struct {
	// maxDelay is the setting sync.max_delay.
	maxDelay atomic.Int64
	// newConns counts the connections that began since the length was last computed.
	newConns atomic.Uint64
	peerLoad peerLoad
	// briefConns counts the connections that needed no record.
	briefConns atomic.Uint64
	// length is how long an update may wait now. It changes only with mu held.
	length atomic.Int64
	// shortened wakes runSender, because its present wait may be too long.
	shortened chan struct{}

	// mu guards the fields below. It is taken before the mirror's locks.
	mu    sync.Mutex
	held  heldConns
	batch eventBatch
	meter loadMeter
	clock eventClock
	// pausedUntil is the time before which nothing is held back, because connections move.
	pausedUntil time.Time
	// dropsBriefConns is true if a connection that ends while it is held needs no record.
	dropsBriefConns bool
}

func (w *sendWindow) isOpen() bool { return w.length.Load() > 0 }

// SetMaxDelay sets the longest time from a packet to the datagram that announces it. Only a
// busy director waits that long. With 0, the default, every director acts as a quiet one.
func (e *Engine) SetMaxDelay(d time.Duration) {
	e.window.maxDelay.Store(int64(d))
	task.Wake(e.window.shortened)
}

// pollEvents merges the events that the source and the batch keep while the window is open.
func (e *Engine) pollEvents() {
	if !e.window.isOpen() {
		return
	}
	if k, ok := e.kernel.(source.WindowedKernel); ok {
		k.PollEvents()
	}
	e.window.mu.Lock()
	defer e.window.mu.Unlock()
	e.mergeBatchLocked()
}

// advanceWindow reads the pending events, adapts the window to the load, and releases the held
// connections that are due. It returns when it must be called again, or 0 for a closed window.
func (e *Engine) advanceWindow(now time.Time) (interval time.Duration) {
	e.pollEvents()
	w := &e.window
	w.mu.Lock()
	defer w.mu.Unlock()
	rate, length := w.peerLoad.addToOwnRate(w.meter.add(now, w.newConns.Swap(0))), time.Duration(0)
	// With defer, a client waits for its connection's record.
	if rate > quietRate && e.deferral == nil && !now.Before(w.pausedUntil) {
		length = windowFor(rate, time.Duration(w.maxDelay.Load())-e.captureLag())
	}
	return e.setWindowLocked(length)
}

// captureLag returns the part of sync.max_delay that the source in use may take.
func (e *Engine) captureLag() time.Duration {
	if k, ok := e.kernel.(source.FirstPacketReporter); ok && k.ReportsFirstPackets() {
		return 0
	}
	return syncThreadsLag
}

// setWindowLocked sets the window's length, and releases the connections that it does not hold
// any longer. It returns the interval of advanceWindow.
func (e *Engine) setWindowLocked(length time.Duration) time.Duration {
	w := &e.window
	interval, hold := splitWindow(length)
	if interval > sendBatchWindow && e.hasUrgentFlows.Load() {
		// Young TCP connections are still held, so brief ones need no record.
		hold += interval - sendBatchWindow
		interval = sendBatchWindow
	}
	e.mergeBatchLocked()
	w.length.Store(int64(length))
	w.dropsBriefConns = length > 0 && e.mayLeaveOutClosedConns()
	if k, ok := e.kernel.(source.WindowedKernel); ok {
		k.SetWindow(interval + hold)
	}
	e.readEventClockLocked()
	for c := w.held.oldest(); c != nil && (length == 0 || c.firstStamp+uint64(hold) <= w.clock.stamp); c = w.held.oldest() {
		e.releaseLocked(c)
	}
	e.mergeBatchLocked()
	return interval
}

// pauseWindow puts everything that is held into the mirror, and holds nothing back for d.
func (e *Engine) pauseWindow(d time.Duration) {
	w := &e.window
	w.mu.Lock()
	w.pausedUntil = time.Now().Add(d)
	wasOpen := w.isOpen()
	e.setWindowLocked(0)
	w.mu.Unlock()
	if k, ok := e.kernel.(source.WindowedKernel); ok {
		k.PollEvents()
	}
	if wasOpen {
		task.Wake(w.shortened)
	}
}

// releaseLocked moves a held connection to the mirror, in its newest state.
func (e *Engine) releaseLocked(c *heldConn) {
	e.window.held.remove(c)
	e.mergeEventLocked(&c.event)
}

// updateHeldConn applies the event k to its connection if that is held. It reports whether
// nothing else needs to be done with k. It needs the window's lock.
func (e *Engine) updateHeldConn(k *usersync.Record) (done bool) {
	w := &e.window
	c := w.held.find(k.Cookie)
	switch {
	case c == nil:
		return false
	// The kernel has given the cookie to another connection, or k cannot be held.
	case c.event.Key != k.Key || !canHold(k) || k.State == source.TCPSynRecv && c.event.State != source.TCPSynRecv:
		e.releaseLocked(c)
		return false
	// Events from two processors may arrive in any order.
	case k.Stamp < c.event.Stamp:
	case k.Brief && w.dropsBriefConns && e.peersCanDoWithout(k):
		w.held.remove(c)
		w.briefConns.Add(1)
		e.closedConns.noteLeftOut()
	default:
		// The connection's first record must not be taken for a refresh.
		c.event = *k
		c.event.Kind = usersync.KindNew
	}
	return true
}

// holdOrSkip reports whether the window takes the event k of a connection that is not held: it
// holds a new connection, and skips a change that the peers do not need. It needs the window's lock.
func (e *Engine) holdOrSkip(k *usersync.Record) bool {
	w := &e.window
	if beginsConnection(k) {
		w.newConns.Add(1)
	}
	switch {
	case !w.isOpen(), !canHold(k):
	case k.State == source.TCPSynRecv && k.Kind != usersync.KindUpdate:
		if w.held.isFull() {
			e.releaseLocked(w.held.oldest())
		}
		w.held.add(k)
		return true
	case !w.dropsBriefConns:
	// A reset may follow the FIN of a connection that needed no record.
	case k.Brief:
		return e.peersCanDoWithout(k)
	case k.State == source.TCPTimeWait && k.Kind == usersync.KindState:
		e.mergeBatchIfItHasLocked(&k.Key)
		var r conntable.Record
		return e.mirror.Lookup(k.Key, &r) && e.isAnnouncedAsClosed(&r, &k.Connection)
	}
	return false
}

// beginsConnection reports whether k is a connection's first event. A client that uses a port
// again may get the old entry, which then returns to SYN_RECV.
func beginsConnection(k *usersync.Record) bool {
	returnsToSynRecv := k.Kind == usersync.KindState && k.Protocol == source.TCP && k.State == source.TCPSynRecv
	return !k.Template && (k.Kind == usersync.KindNew || returnsToSynRecv)
}

// canHold reports whether the event k may wait in heldConns. Only TCP shows a connection's end
// reliably, and heldConns cannot keep the data that an event merely points to.
func canHold(k *usersync.Record) bool {
	return k.Protocol == source.TCP && !k.Template && k.Kind != usersync.KindExpired && k.Seq == nil && k.PEData == nil
}

// peersCanDoWithout reports whether the end k of a brief connection needs no record. It needs
// one if the peers know the key as open, or with another real server.
func (e *Engine) peersCanDoWithout(k *usersync.Record) bool {
	e.mergeBatchIfItHasLocked(&k.Key)
	var r conntable.Record
	return !e.mirror.Lookup(k.Key, &r) || e.isAnnouncedAsClosed(&r, &k.Connection)
}

// windowStatus returns the window's state for the status.
func (e *Engine) windowStatus() api.WindowStatus {
	w := &e.window
	inMS := func(ns int64) float64 { return float64(ns/int64(time.Microsecond)) / 1000 }
	return api.WindowStatus{MaxDelayMS: inMS(w.maxDelay.Load()), LengthMS: inMS(w.length.Load()), BriefConns: w.briefConns.Load()}
}
