package conntable

import "time"

// reserveEntry reserves space for one more entry in s, and reports whether it could. A full
// table evicts an end marker of s, or else an entry that expires before deadline.
func (t *Table) reserveEntry(s *shard, deadline, now time.Duration) bool {
	if t.used.Add(1) <= t.limit {
		return true
	}
	t.used.Add(-1)
	if id := s.endWheel.earliest(); id != 0 {
		t.dropEntry(s, id)
		t.used.Add(1)
		return true
	}
	id := s.evictionCandidate(deadline, now)
	if id == 0 {
		return false
	}
	e := s.entries.at(id)
	m := s.attrs.at(e.attrs)
	k := s.keyOf(e)
	hash := keyHash(&k)
	tm := termOf(hash, Version{e.clock, m.node}, m.timeout)
	s.calendar.drop(sliceInShard(hash), &tm)
	t.dropEntry(s, id)
	t.evictions.Add(1)
	t.used.Add(1)
	return true
}

// evictionCandidate returns one of the entries that expire first, if that is before deadline.
// Otherwise it returns 0. Refreshed entries sit too early on the wheel, so the search moves
// them to their right slots. It gives up after maxEvictionTries of them.
func (s *shard) evictionCandidate(deadline, now time.Duration) uint32 {
	for range maxEvictionTries {
		id := s.wheel.earliest()
		if id == 0 {
			return 0
		}
		e := s.entries.at(id)
		dies := e.expiresAt(now)
		wake := e.wheelSlot
		s.wheel.remove(&s.entries, id)
		s.wheel.add(&s.entries, id, dies)
		if e.wheelSlot == wake {
			if wheelSecond(dies) < wheelSecond(deadline) {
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
		t.tombstones.Add(-1)
	}
	s.freeEntry(id)
	t.used.Add(-1)
}

// Expire drops all entries whose deadline has passed, and returns how many.
// Call it about once a second.
func (t *Table) Expire() int {
	n := 0
	now, tick := t.elapsed(), int64(t.clock.Now()>>horizonBits)
	for i := range t.shards {
		for more := true; more; {
			var some int
			some, more = t.shards[i].expireSome(t, now, tick)
			n += some
		}
	}
	return n
}

// expireSome checks up to expireChunk entries that are due. It returns how many it dropped,
// and whether more are due.
func (s *shard) expireSome(t *Table, now time.Duration, tick int64) (n int, more bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for range expireChunk {
		id := s.wheel.firstDue(now)
		if id == 0 {
			id = s.endWheel.firstDue(now)
		}
		if id == 0 {
			return n, false
		}
		e := s.entries.at(id)
		// The entry may have been refreshed since it was put on the wheel.
		if until := e.expiresAt(now); until > now {
			w := s.wheelOf(e)
			w.remove(&s.entries, id)
			w.add(&s.entries, id, until)
			continue
		}
		if e.bits&bitEndMarker == 0 {
			n++
		}
		if !s.keepEndMarker(t, id, now, tick) {
			s.dropLingeringTerm(e, tick)
			t.dropEntry(s, id)
		}
	}
	return n, true
}

// dropLingeringTerm removes the term of an entry that expired at tick, if the term would
// otherwise stay in the digests. Normally a term leaves by itself, at the same horizon on all
// nodes. It stays longer if the record was announced with less remaining than its timeout.
func (s *shard) dropLingeringTerm(e *entry, tick int64) {
	m := s.attrs.at(e.attrs)
	v := Version{e.clock, m.node}
	if termOf(0, v, m.timeout).leave <= tick+maxTermOverhang {
		return
	}
	k := s.keyOf(e)
	hash := keyHash(&k)
	tm := termOf(hash, v, m.timeout)
	s.calendar.drop(sliceInShard(hash), &tm)
}

// maxTermOverhang is the number of ticks by which a term may stay in the digests after its
// entry has expired.
const maxTermOverhang = 4
