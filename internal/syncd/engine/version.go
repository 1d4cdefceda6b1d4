package engine

import (
	"time"

	"saru/conntable"
)

// A version names the node that made it, and its clock shows in which way. This node's
// versions lie on the clock as follows:
//
//	0               conntable.LiveClock           runStartClock
//	├─ found entries ─┼─ updates of earlier runs ─┼─ updates of this run ─>
//	  isFoundVersion  ├───────────────── isOwnUpdate ─────────────────────>
//	                                              ├──── isFromThisRun ────>
//
// These three predicates look at the version alone. isFromLocalKernel (owner.go) asks
// whether the kernel has the entry, and in_returned.go handles wrong wall clocks.

// isFoundVersion reports whether v belongs to an entry that some node read from its kernel's
// table, instead of getting a report. Such a version is lower than all others, and is not a
// time.
func isFoundVersion(v conntable.Version) bool { return v.Clock < conntable.LiveClock }

// isOwnUpdate reports whether v belongs to a local update, of this or an earlier run.
func (e *Engine) isOwnUpdate(v conntable.Version) bool {
	return v.Node == e.selfID && !isFoundVersion(v)
}

// isFromThisRun reports whether v belongs to a local update of this run.
func (e *Engine) isFromThisRun(v conntable.Version) bool {
	return v.Node == e.selfID && v.Clock >= e.runStartClock.Load()
}

// Some announcements are late: a suppressed refresh, or a change that only a scan
// of the kernel's table showed. Meanwhile another director may have taken the
// connection over, unnoticed. So the version of such a record is the time of the
// last local packet, not the present. Any announcement after that packet is then
// newer. Version plus timeout is still the deadline.

// lastPacketClock derives the time of a connection's last packet from its remaining
// time. now and the result are readings of Version.Clock.
func lastPacketClock(now uint64, timeout, remaining time.Duration) uint64 {
	return now - min(now, uint64(max(0, timeout-remaining)/time.Microsecond))
}

// lastUseClock returns when r's connection was last used, as far as r shows. That is r's
// version, or a later time if refreshes were suppressed since. A found entry's version is not
// a time, and is ignored.
func lastUseClock(now uint64, r *conntable.Record) uint64 {
	at := lastPacketClock(now, r.Timeout, r.Remaining)
	if !isFoundVersion(r.Version) {
		at = max(at, r.Version.Clock)
	}
	return at
}

// sawPacketAfter reports whether the kernel's entry c saw a packet after the time since.
// An injection does not count as use: the entry starts with its remaining time, as
// if it had been idle for the rest of its timeout.
func sawPacketAfter(now uint64, c *conntable.Connection, remaining time.Duration, since uint64) bool {
	return remaining <= c.Timeout && lastPacketClock(now, c.Timeout, remaining) > since+uint64(deadlineTolerance/time.Microsecond)
}

// backdatedVersion returns the version for a change that is announced late: the time of the
// connection's last packet, but at least just above seen, the mirror's version.
func (e *Engine) backdatedVersion(seen conntable.Version, now uint64, timeout, remaining time.Duration) conntable.Version {
	return conntable.Version{Clock: max(seen.Clock+1, lastPacketClock(now, timeout, remaining)), Node: e.selfID}
}

// ceilToSeconds rounds d up to seconds, the unit of timeouts on the wire.
func ceilToSeconds(d time.Duration) time.Duration {
	return (d + time.Second - 1).Truncate(time.Second)
}

// versionAt converts an event's timestamp to a version: the cluster's clock at that
// time. So events from two CPUs may arrive in any order, and a delayed event does
// not outrank a peer's later update.
func (e *Engine) versionAt(stamp uint64) conntable.Version {
	return e.versionOfThisRun(e.clock.At(e.kernelClock.toTime(stamp)))
}

// versionOfThisRun returns the version for a reading of the clock, or the lowest one of this run.
func (e *Engine) versionOfThisRun(clock uint64) conntable.Version {
	return conntable.Version{Clock: max(e.runStartClock.Load(), clock), Node: e.selfID}
}
