package engine

import (
	"slices"
	"time"

	"saru/conntable"
	"saru/internal/syncd/source"
	"saru/ipvs"
	"saru/ipvs/usersync"
)

// negligibleRemaining is the remaining time up to which an expiry is not announced: the
// peers' entries are about to expire too.
const negligibleRemaining = 2 * time.Second

// Event merges an event from the module or BPF. It does not retain k. Both report
// local packets and expiries, never injections, so every event is a local update.
func (e *Engine) Event(k *usersync.Record) {
	if ipvs.IsBeat(&k.Connection) {
		// This is a heartbeat of a tap that is being closed.
		return
	}
	e.captured.Add(1)
	source.ToMirrorForm(&k.Connection)
	switch {
	case !e.shouldAnnounce(&k.Connection):
	case k.Kind == usersync.KindExpired:
		e.mergeExpiry(k)
	case k.Template && k.Remaining < k.Timeout-deadlineTolerance:
		e.mergeEvent(k, e.templateVersion(k))
	default:
		e.mergeEvent(k, e.versionAt(k.Stamp))
	}
}

// templateVersion dates the event k by the start of the template's timer. A template is
// reported with the packets of its connections, which do not restart that timer, and
// version plus timeout must be its deadline.
func (e *Engine) templateVersion(k *usersync.Record) conntable.Version {
	at := e.versionAt(k.Stamp)
	var seen conntable.Record
	if e.table.Lookup(k.Key, &seen) && seen.Version.Compare(at) >= 0 {
		return at // The event is late, and must not outrank what came after it.
	}
	return e.lateVersion(seen.Version, at.Clock, k.Timeout, k.Remaining)
}

// mergeEvent merges k as a local update with version v.
func (e *Engine) mergeEvent(k *usersync.Record, v conntable.Version) {
	r := conntable.Record{Connection: k.Connection, Version: v, Remaining: k.Remaining, Cookie: cookieOf(k)}
	r.Flags &= conntable.FlagBackupMask
	if k.Seq != nil {
		r.Seq = &conntable.SeqPair{In: k.Seq.In, Out: k.Seq.Out}
	}
	r.PEData = slices.Clone(k.PEData)
	minSuppressed := time.Duration(0)
	if k.Kind == usersync.KindUpdate {
		minSuppressed = minSuppressedTimeout(e.mirrorSize())
	}
	// Of two events in the same microsecond, the later arrival wins.
	for range 4 {
		res := e.table.ApplyLocal(&r, e.outQueues(), minSuppressed)
		e.noteLocalOutcome(&r, &res)
		e.enqueue(res)
		if res.Outcome != conntable.Same {
			return
		}
		r.Version.Clock++
	}
}

// cookieOf shortens the entry's cookie to the 16 bits that the mirror keeps. It
// never returns 0.
func cookieOf(k *usersync.Record) uint16 { return max(uint16(k.Cookie), 1) }

// mergeExpiry handles an entry that left the kernel's table before its deadline, if the mirror
// has this very entry. A client may have used its port again: then the kernel ends the old
// entry after it made the new one, which has the same key and often the same real server.
func (e *Engine) mergeExpiry(k *usersync.Record) {
	var r conntable.Record
	if k.Commanded || !e.table.Lookup(k.Key, &r) || r.Deleted || r.Dest != k.Dest || r.Remaining <= negligibleRemaining {
		return
	}
	if r.Cookie != 0 && r.Cookie != cookieOf(k) || e.versionAt(k.Stamp).Compare(r.Version) < 0 {
		return
	}
	if hasEnded(&k.Connection) {
		r.State = k.State // The event of the last state may come later, or be lost.
	}
	e.noteExpiry(&r)
}

// lastPacketStamp returns when the last packet restarted k's timer. Packets must have
// touched k.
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
	if !e.table.Lookup(k.Key, &r) || r.Version.Node == e.self {
		return false
	}
	active := e.versionAt(lastPacketStamp(k))
	if active.Clock <= r.Version.Clock+uint64(maxJiffy/time.Microsecond) {
		return true
	}
	e.mergeEvent(k, active)
	return false
}
