package conntable

import "time"

// reserveEntry reserves space for one more entry in s, and reports whether it could. A full
// table evicts an end marker of s, or else an entry that expires before deadline.
func (t *Table) reserveEntry(s *shard, deadline, now time.Duration) bool {
	if t.entryCount.Add(1) <= t.maxEntries {
		return true
	}
	t.entryCount.Add(-1)
	if id := s.endMarkerWheel.earliestEntry(); id != 0 {
		t.dropEntry(s, id)
		t.entryCount.Add(1)
		return true
	}
	id := s.evictionCandidate(deadline, now)
	if id == 0 {
		return false
	}
	e := s.entries.at(id)
	m := s.attrs.at(e.attrsID)
	k := s.keyOf(e)
	hash := keyHash(&k)
	tm := digestTermOf(hash, Version{e.versionClock, m.versionNode}, m.timeout)
	s.digests.removeTerm(sliceInShard(hash), &tm)
	t.dropEntry(s, id)
	t.evictions.Add(1)
	t.entryCount.Add(1)
	return true
}

// evictionCandidate returns one of the entries that expire first, if that is before deadline.
// Otherwise it returns 0. A refreshed entry is still in the timer wheel's slot for its old
// deadline, so the search moves it to the right slot. It gives up after maxEvictionTries such
// entries.
func (s *shard) evictionCandidate(deadline, now time.Duration) uint32 {
	for range maxEvictionTries {
		id := s.expiryWheel.earliestEntry()
		if id == 0 {
			return 0
		}
		e := s.entries.at(id)
		dies := e.expiresAt(now)
		wake := e.wheelSlot
		s.expiryWheel.remove(&s.entries, e)
		s.expiryWheel.add(&s.entries, e, id, dies)
		if e.wheelSlot == wake {
			if deadlineSecond(dies) < deadlineSecond(deadline) {
				return id
			}
			return 0
		}
	}
	return 0
}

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
		id := s.expiryWheel.firstDueEntry(now)
		if id == 0 {
			id = s.endMarkerWheel.firstDueEntry(now)
		}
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
		}
		if !s.convertToEndMarker(t, id, now, tick) {
			s.removeExpiredFromDigests(e, tick)
			t.dropEntry(s, id)
		}
	}
	return n, true
}

// removeExpiredFromDigests takes an entry that expired at tick out of the digests, if it would
// otherwise stay in them. Normally a record leaves the digests by itself, at the same horizon
// on all nodes. It stays longer if it was announced with less time remaining than its timeout.
func (s *shard) removeExpiredFromDigests(e *entry, tick int64) {
	m := s.attrs.at(e.attrsID)
	v := Version{e.versionClock, m.versionNode}
	if digestTermOf(0, v, m.timeout).leaveTick <= tick+maxDigestTicksAfterExpiry {
		return
	}
	k := s.keyOf(e)
	hash := keyHash(&k)
	tm := digestTermOf(hash, v, m.timeout)
	s.digests.removeTerm(sliceInShard(hash), &tm)
}

// maxDigestTicksAfterExpiry is the number of horizon ticks for which an expired entry may
// still count in the digests.
const maxDigestTicksAfterExpiry = 4
