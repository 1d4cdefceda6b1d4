package conntable

import "time"

// A closed connection expires within seconds or minutes. A node that missed the close keeps
// the connection until its earlier, longer deadline, and may bring it back. So while
// SetKeepEndMarkers is on, the expired entry stays as an end marker until that deadline. An
// end marker only refuses older records. It counts as a tombstone, but readers and digests do
// not see it. A full table evicts end markers first.

const (
	// endMarkerLifetimeUnit is the unit of time in which an entry stores how long its end
	// marker must stay.
	endMarkerLifetimeUnit = time.Minute
	// newConnectionMargin is how long after a connection's end a packet must arrive to count
	// as a new connection with the same key. Kernels report whole seconds.
	newConnectionMargin = 3 * time.Second
)

// SetKeepEndMarkers sets whether Expire keeps a marker of each closed connection, so that a
// peer that missed the close cannot bring the connection back. Expire keeps none while more
// than half of the table is used.
func (t *Table) SetKeepEndMarkers(keep bool) { t.keepEndMarkers.Store(keep) }

// endMarkerLifetime returns how long an end marker must stay once r, which replaces e and
// expires at deadline, is gone. That is how much longer a node that missed r would keep e. The
// unit is endMarkerLifetimeUnit.
func (s *shard) endMarkerLifetime(e *entry, r *Record, deadline, now time.Duration) uint16 {
	m := s.attrs.at(e.attrsID)
	if r.Deleted || r.Template || m.deleted {
		return 0
	}
	longer := e.expiresAt(now) + time.Duration(m.endMarkerLifetime)*endMarkerLifetimeUnit - deadline
	if longer < endMarkerLifetimeUnit {
		return 0
	}
	return uint16(min((longer+endMarkerLifetimeUnit-1)/endMarkerLifetimeUnit, 1<<16-1))
}

// convertToEndMarker turns the expired entry id into an end marker if one is needed, and reports
// whether it did.
func (s *shard) convertToEndMarker(t *Table, id uint32, now time.Duration, tick int64) bool {
	e := s.entries.at(id)
	m := s.attrs.at(e.attrsID)
	if m.endMarkerLifetime == 0 || !t.keepEndMarkers.Load() || t.entryCount.Load() > t.maxEntries/2 {
		return false
	}
	s.removeExpiredFromDigests(e, tick)
	until := now + time.Duration(m.endMarkerLifetime)*endMarkerLifetimeUnit
	// The marker has no timeout, which keeps it out of the digests.
	end := connAttrs{versionNode: m.versionNode, deleted: true, priority: priorityEndMarker}
	s.wheelOf(e).remove(&s.entries, e)
	s.attrs.replace(&e.attrsID, &end)
	s.setExtraFields(id, e, &Record{})
	e.flagBits |= bitDeleted | bitEndMarker
	t.tombstoneCount.Add(1)
	e.deadline = toDeadlineUnits(until)
	s.wheelOf(e).add(&s.entries, e, id, until)
	return true
}

// isEndMarkerFor reports whether e is an end marker and r belongs to the ended connection: r
// is no newer than the marker, and shows no later packet.
func (e *entry) isEndMarkerFor(r *Record, now *Moment) bool {
	if e.flagBits&bitEndMarker == 0 || e.expiresAt(now.tableAge) <= now.tableAge || r.Version.Clock > e.versionClock {
		return false
	}
	idle := uint64(max(0, r.Timeout-r.Remaining) / time.Microsecond)
	return now.versionClock-min(idle, now.versionClock) <= e.versionClock+uint64(newConnectionMargin/time.Microsecond)
}
