package conntable

import "time"

// A closed connection expires within seconds or minutes. A node that missed the close keeps
// the connection until its earlier, longer deadline, and may bring it back. So while
// SetKeepEndMarkers is on, the expired entry stays as an end marker until that deadline. An
// end marker only refuses older records. It counts as a tombstone, but readers and digests do
// not see it. A full table evicts end markers first.

const (
	// endMarkerUnit is the unit of connAttrs.endMarkerLife.
	endMarkerUnit = time.Minute
	// endMarkerSlack is how long after the end a packet must arrive to prove a new
	// connection. Kernels report whole seconds.
	endMarkerSlack = 3 * time.Second
)

// SetKeepEndMarkers sets whether Expire keeps a marker of each closed connection, so that a
// peer that missed the close cannot bring the connection back. Expire keeps none while more
// than half of the table is used.
func (t *Table) SetKeepEndMarkers(keep bool) { t.keepEndMarkers.Store(keep) }

// endMarkerLife returns how long other nodes may keep e's present state after its replacement
// r has expired at deadline. The unit is endMarkerUnit.
func (s *shard) endMarkerLife(e *entry, r *Record, deadline, now time.Duration) uint16 {
	m := s.attrs.at(e.attrs)
	if r.Deleted || r.Template || m.deleted {
		return 0
	}
	longer := e.expiresAt(now) + time.Duration(m.endMarkerLife)*endMarkerUnit - deadline
	if longer < endMarkerUnit {
		return 0
	}
	return uint16(min((longer+endMarkerUnit-1)/endMarkerUnit, 1<<16-1))
}

// keepEndMarker turns the expired entry id into an end marker if one is needed, and reports
// whether it did.
func (s *shard) keepEndMarker(t *Table, id uint32, now time.Duration, tick int64) bool {
	e := s.entries.at(id)
	m := s.attrs.at(e.attrs)
	if m.endMarkerLife == 0 || !t.keepEndMarkers.Load() || t.used.Load() > t.limit/2 {
		return false
	}
	s.dropLingeringTerm(e, tick)
	until := now + time.Duration(m.endMarkerLife)*endMarkerUnit
	// The marker has no timeout, so that it has no term in the digests.
	end := connAttrs{node: m.node, deleted: true}
	s.attrs.replace(&e.attrs, &end)
	s.setExtra(id, e, &Record{})
	s.wheel.remove(&s.entries, id)
	e.bits |= bitDeleted | bitEndMarker
	t.tombstones.Add(1)
	e.deadline = toDeadlineTicks(until)
	s.endWheel.add(&s.entries, id, until)
	return true
}

// wheelOf returns the wheel that e is on. End markers have their own, so that a full table
// finds them.
func (s *shard) wheelOf(e *entry) *wheel {
	if e.bits&bitEndMarker != 0 {
		return &s.endWheel
	}
	return &s.wheel
}

// isEndMarkerFor reports whether e is an end marker and r belongs to the ended connection: r
// is no newer than the marker, and shows no later packet.
func (e *entry) isEndMarkerFor(r *Record, now *clockReading) bool {
	if e.bits&bitEndMarker == 0 || e.expiresAt(now.elapsed) <= now.elapsed || r.Version.Clock > e.clock {
		return false
	}
	idle := uint64(max(0, r.Timeout-r.Remaining) / time.Microsecond)
	return now.clock-min(idle, now.clock) <= e.clock+uint64(endMarkerSlack/time.Microsecond)
}
