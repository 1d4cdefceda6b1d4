package conntable

import "time"

// A closed connection expires within seconds or minutes. A node that missed the
// close keeps it until the earlier, longer deadline, and may bring it back. So
// while SetKeepEndMarkers is on, the expired entry stays as an end until that deadline. An
// end only refuses older records. It counts as a tombstone, but readers and digests
// do not see it. A full table evicts ends first.

const (
	// endUnit is the precision of mode.outlived.
	endUnit = time.Minute
	// endSlack is how long after the end a packet must arrive to prove a new
	// connection. Kernels report whole seconds.
	endSlack = 3 * time.Second
)

// SetKeepEndMarkers says whether Expire keeps ends from now on. It keeps none when more than
// half of the table is used.
func (t *Table) SetKeepEndMarkers(keep bool) { t.keepEnds.Store(keep) }

// outlived returns how long other nodes may keep e's present state after its
// replacement r has expired at until. The unit is endUnit.
func (s *shard) outlived(e *entry, r *Record, until, now time.Duration) uint16 {
	m := s.modes.at(e.mode)
	if r.Deleted || r.Template || m.deleted {
		return 0
	}
	longer := e.until(now) + time.Duration(m.outlived)*endUnit - until
	if longer < endUnit {
		return 0
	}
	return uint16(min((longer+endUnit-1)/endUnit, 1<<16-1))
}

// keepEnd turns the expired entry id into an end if one is needed, and reports
// whether it did.
func (s *shard) keepEnd(t *Table, id uint32, now time.Duration, tick int64) bool {
	e := s.entries.at(id)
	m := s.modes.at(e.mode)
	if m.outlived == 0 || !t.keepEnds.Load() || t.used.Load() > t.limit/2 {
		return false
	}
	s.forget(e, tick)
	until := now + time.Duration(m.outlived)*endUnit
	end := mode{node: m.node, deleted: true} // without a timeout, so that it has no term
	s.modes.swap(&e.mode, &end)
	s.setExtra(id, e, &Record{})
	s.wheel.remove(&s.entries, id)
	e.bits |= bitDeleted | bitEnd
	t.tombs.Add(1)
	e.deadline = toTick(until)
	s.ends.add(&s.entries, id, until)
	return true
}

// wheelOf returns the wheel that e is on. Ends have their own, so that a full table
// finds them.
func (s *shard) wheelOf(e *entry) *wheel {
	if e.bits&bitEnd != 0 {
		return &s.ends
	}
	return &s.wheel
}

// refuses reports whether e is an end and r belongs to the ended connection: r is
// no newer than the end, and shows no later packet.
func (e *entry) refuses(r *Record, now *moment) bool {
	if e.bits&bitEnd == 0 || e.until(now.since) <= now.since || r.Version.Clock > e.clock {
		return false
	}
	idle := uint64(max(0, r.Timeout-r.Remaining) / time.Microsecond)
	return now.clock-min(idle, now.clock) <= e.clock+uint64(endSlack/time.Microsecond)
}
