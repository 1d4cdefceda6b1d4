package conntable

import "time"

// dropEntry takes entry id out of the table, but not out of the digests.
func (t *Table) dropEntry(s *shard, id uint32) {
	if s.entries.at(id).isDeleted() {
		t.tombstoneCount.Add(-1)
	}
	s.freeEntry(id)
	t.entryCount.Add(-1)
}

// Expire drops all entries whose deadline has passed, and returns how many.
// Call it about once a second.
func (t *Table) Expire() int {
	n := 0
	now, tick := t.age(), int64(t.clock.Now()>>horizonTickBits)
	for i := range t.shards {
		for more := true; more; {
			var some int
			some, more = t.shards[i].expireDueEntries(t, now, tick)
			n += some
		}
	}
	return n
}

// expireDueEntries checks up to maxExpiriesPerLock entries whose slot on a timer wheel is due. It
// returns how many it dropped, and whether more are due.
func (s *shard) expireDueEntries(t *Table, now time.Duration, tick int64) (n int, more bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for range maxExpiriesPerLock {
		id := s.findDueEntry(now)
		if id == 0 {
			return n, false
		}
		e := s.entries.at(id)
		// The entry may have been refreshed since it was put on the wheel.
		if until := e.expiresAt(now); until > now {
			w := s.wheelOf(e)
			w.remove(&s.entries, e)
			w.add(&s.entries, e, id, until)
			continue
		}
		if e.flagBits&bitEndMarker == 0 {
			n++
			s.reportUndelivered(e, id, e.queues, now)
		}
		if !s.convertToEndMarker(t, id, now, tick) {
			s.removeExpiredFromDigests(e, tick)
			t.dropEntry(s, id)
		}
	}
	return n, true
}

// findDueEntry returns an entry whose slot on a timer wheel is due, or 0.
func (s *shard) findDueEntry(now time.Duration) uint32 {
	for i := range s.wheels {
		if id := s.wheels[i].firstDueEntry(now); id != 0 {
			return id
		}
	}
	return 0
}

// removeExpiredFromDigests takes an entry that expired at tick out of the digests, if it would
// otherwise stay in them. Normally a record leaves the digests by itself, at the same horizon
// on all nodes. It stays longer if it was announced with less time remaining than its timeout.
func (s *shard) removeExpiredFromDigests(e *entry, tick int64) {
	m := s.attrs.at(e.attrsID)
	v := Version{e.versionClock, m.versionNode}
	if digestTermOf(0, v, m.timeout).leaveTick > tick+maxDigestTicksAfterExpiry {
		s.removeFromDigests(e)
	}
}

// removeFromDigests takes e out of the digests of all horizons.
func (s *shard) removeFromDigests(e *entry) {
	m := s.attrs.at(e.attrsID)
	k := s.keyOf(e)
	hash := keyHash(&k)
	tm := digestTermOf(hash, Version{e.versionClock, m.versionNode}, m.timeout)
	s.digests.removeTerm(sliceInShard(hash), &tm)
}

// maxDigestTicksAfterExpiry is the number of horizon ticks for which an expired entry may
// still count in the digests.
const maxDigestTicksAfterExpiry = 4
