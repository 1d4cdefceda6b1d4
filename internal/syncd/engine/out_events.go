package engine

import (
	"slices"
	"time"

	"saru/conntable"
	"saru/internal/syncd/source"
	"saru/ipvs"
	"saru/ipvs/usersync"
)

// negligibleTimeLeft is the remaining time up to which an expiry is not announced: the
// peers' entries are about to expire too.
const negligibleTimeLeft = 2 * time.Second

// HandleEvent merges an event from the module or BPF. It does not retain k. Both report
// local packets and expiries, never injections, so every event is a local update.
func (e *Engine) HandleEvent(k *usersync.Record) {
	if ipvs.IsBeat(&k.Connection) {
		// This is a beat of a tap that is being closed.
		return
	}
	e.recordsCaptured.Add(1)
	source.ToMirrorForm(&k.Connection)
	if isExpiry := e.holdOrMerge(k); isExpiry {
		e.mergeExpiry(k)
	}
}

// holdOrMerge gives the event k to the window or to the mirror. It reports true instead for an
// expiry that the caller must merge.
func (e *Engine) holdOrMerge(k *usersync.Record) (isExpiry bool) {
	e.window.mu.Lock()
	defer e.window.mu.Unlock()
	switch {
	case e.updateHeldConn(k), !e.shouldAnnounce(&k.Connection), e.holdOrSkip(k):
	case k.Kind == usersync.KindExpired:
		e.mergeBatchIfItHasLocked(&k.Key)
		return true
	case k.Template && k.Remaining < k.Timeout-deadlineTolerance:
		e.mergeEvent(k, e.templateVersion(k))
	default:
		e.mergeEventLocked(k)
	}
	return false
}

// An eventClock is a reading of the mirror's clocks that serves all events which precede it. So
// a busy director reads the clocks once for each batch.
type eventClock struct {
	moment conntable.Moment
	// stamp is the moment as an event's timestamp.
	stamp uint64
}

func (e *Engine) readEventClockLocked() {
	c := &e.window.clock
	c.moment = e.mirror.Now()
	c.stamp = e.kernelClock.toStamp(c.moment.Time())
}

// mergeEventLocked is mergeEvent with the version of k's timestamp. It needs the window's lock.
func (e *Engine) mergeEventLocked(k *usersync.Record) {
	c := &e.window.clock
	if k.Stamp >= c.stamp {
		e.readEventClockLocked()
	}
	v := e.versionOfThisRun(c.moment.ClockBefore(time.Duration(c.stamp - k.Stamp)))
	// A client's template comes again with each of its connections, which would keep batches small.
	if e.window.isOpen() && !k.Template {
		e.addToBatchLocked(k, v)
	} else {
		e.mergeEventAt(&c.moment, k, v)
	}
}

// templateVersion returns the version for the event k of a template: the time at which the
// template's timer last started. A template is reported with the packets of its connections,
// which do not restart that timer, and peers compute its deadline as version plus timeout.
func (e *Engine) templateVersion(k *usersync.Record) conntable.Version {
	at := e.versionAt(k.Stamp)
	var seen conntable.Record
	if e.mirror.Lookup(k.Key, &seen) && seen.Version.Compare(at) >= 0 {
		return at // The event is late, and must not outrank what came after it.
	}
	return e.backdatedVersion(seen.Version, at.Clock, k.Timeout, k.Remaining)
}

// mergeEvent merges the kernel's event k into the mirror with version v, and queues it for the
// peers.
func (e *Engine) mergeEvent(k *usersync.Record, v conntable.Version) {
	now := e.mirror.Now()
	e.mergeEventAt(&now, k, v)
}

func (e *Engine) mergeEventAt(now *conntable.Moment, k *usersync.Record, v conntable.Version) {
	var r conntable.Record
	e.fillRecordFromEvent(k, v, &r)
	minSuppressed := time.Duration(0)
	if k.Kind == usersync.KindUpdate {
		minSuppressed = minSuppressedTimeout(e.mirrorSize())
	}
	e.mergeEventRecord(now, &r, minSuppressed)
}

// fillRecordFromEvent fills r with a deep copy of the event k, at version v.
func (e *Engine) fillRecordFromEvent(k *usersync.Record, v conntable.Version, r *conntable.Record) {
	// A composite literal would copy the connection twice.
	r.Connection = k.Connection
	r.Version = v
	r.Remaining = k.Remaining
	r.Cookie = cookieOf(k)
	r.Flags = toMirrorFlags(k.Flags)
	if k.Seq != nil {
		r.Seq = &conntable.SeqPair{In: k.Seq.In, Out: k.Seq.Out}
	}
	r.PEData = slices.Clone(k.PEData)
	e.translations.readSource(&r.Connection)
}

func (e *Engine) mergeEventRecord(now *conntable.Moment, r *conntable.Record, minSuppressed time.Duration) {
	// Of two events in the same microsecond, the later arrival wins.
	for range 4 {
		var res conntable.Result
		e.mirror.ApplyLocalAt(now, r, e.localUpdateQueues(), minSuppressed, &res)
		e.countAndTraceLocalUpdate(r, &res)
		e.enqueue(res)
		if res.Outcome != conntable.Same {
			return
		}
		r.Version.Clock++
	}
}

// cookieOf returns the low 16 bits of the cookie, which tells apart kernel entries that have
// the same key. The mirror keeps no more bits. The result is never 0, which stands for an
// unknown cookie.
func cookieOf(k *usersync.Record) uint16 { return max(uint16(k.Cookie), 1) }

// mergeExpiry handles an entry that left the kernel's table before its deadline, if the mirror
// has this very entry. A client may have used its port again: then the kernel ends the old
// entry after it made the new one, which has the same key and often the same real server.
func (e *Engine) mergeExpiry(k *usersync.Record) {
	var r conntable.Record
	if k.Commanded || !e.mirror.Lookup(k.Key, &r) || r.Deleted || r.Dest != k.Dest || r.Remaining <= negligibleTimeLeft {
		return
	}
	if r.Cookie != 0 && r.Cookie != cookieOf(k) || e.versionAt(k.Stamp).Compare(r.Version) < 0 {
		return
	}
	if hasEnded(&k.Connection) {
		r.State = k.State // The event of the last state may come later, or be lost.
	}
	e.handleKernelExpiry(&r)
}

// lastPacketStamp returns the CLOCK_MONOTONIC time, in nanoseconds, of the last packet of the
// kernel's entry k. The entry must have seen a packet.
func lastPacketStamp(k *usersync.Record) uint64 {
	return k.Stamp - min(k.Stamp, uint64(max(0, k.Timeout-k.Remaining)))
}

// maxJiffy is the coarsest resolution of kernel timers (HZ = 100).
const maxJiffy = 10 * time.Millisecond

// MayOverwrite reports whether the mirror's state may overwrite the kernel's entry k, which
// packets have touched. That is so if a peer announced the connection after the last local
// packet. If the packet is newer, MayOverwrite merges k as a local update.
func (e *Engine) MayOverwrite(k *usersync.Record) bool {
	var r conntable.Record
	if !e.mirror.Lookup(k.Key, &r) || r.Version.Node == e.selfID {
		return false
	}
	active := e.versionAt(lastPacketStamp(k))
	if active.Clock <= r.Version.Clock+uint64(maxJiffy/time.Microsecond) {
		return true
	}
	e.mergeEvent(k, active)
	return false
}
