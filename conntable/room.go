package conntable

import "time"

// room reserves space for one more entry in s, and reports whether it could. A full
// table evicts an end of s, or else an entry that expires before until.
func (t *Table) room(s *shard, until, now time.Duration) bool {
	if t.used.Add(1) <= t.limit {
		return true
	}
	t.used.Add(-1)
	if id := s.ends.next(); id != 0 {
		t.drop(s, id)
		t.used.Add(1)
		return true
	}
	id := s.leastUseful(until, now)
	if id == 0 {
		return false
	}
	e := s.entries.at(id)
	m := s.modes.at(e.mode)
	k := s.key(e)
	hash := keyHash(&k)
	tm := termOf(hash, Version{e.clock, m.node}, m.timeout)
	s.calendar.drop(sliceIn(hash), &tm)
	t.drop(s, id)
	t.shed.Add(1)
	t.used.Add(1)
	return true
}

// leastUseful returns one of the entries that expire first, if that is before
// until; otherwise 0. Refreshed entries sit too early on the wheel. It moves these
// to their right slots, and gives up after shedTries of them.
func (s *shard) leastUseful(until, now time.Duration) uint32 {
	for range shedTries {
		id := s.wheel.next()
		if id == 0 {
			return 0
		}
		e := s.entries.at(id)
		dies := e.until(now)
		wake := e.wake
		s.wheel.remove(&s.entries, id)
		s.wheel.add(&s.entries, id, dies)
		if e.wake == wake {
			if second(dies) < second(until) {
				return id
			}
			return 0
		}
	}
	return 0
}

// drop takes entry id out of the table, but not out of the digests.
func (t *Table) drop(s *shard, id uint32) {
	if s.entries.at(id).deleted() {
		t.tombs.Add(-1)
	}
	s.destroy(id)
	t.used.Add(-1)
}

// Expire drops all entries whose deadline has passed, and returns how many.
// Call it about once a second.
func (t *Table) Expire() int {
	n := 0
	now, tick := t.now(), int64(t.clock.Now()>>horizonBits)
	for i := range t.shards {
		for more := true; more; {
			var some int
			some, more = t.shards[i].expire(t, now, tick)
			n += some
		}
	}
	return n
}

// expire looks at some of the entries that are due. It returns how many it
// dropped, and whether there are more.
func (s *shard) expire(t *Table, now time.Duration, tick int64) (n int, more bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for range expireChunk {
		id := s.wheel.due(now)
		if id == 0 {
			id = s.ends.due(now)
		}
		if id == 0 {
			return n, false
		}
		e := s.entries.at(id)
		if until := e.until(now); until > now { // it was refreshed
			w := s.wheelOf(e)
			w.remove(&s.entries, id)
			w.add(&s.entries, id, until)
			continue
		}
		if e.bits&bitEnd == 0 {
			n++
		}
		if !s.keepEnd(t, id, now, tick) {
			s.forget(e, tick)
			t.drop(s, id)
		}
	}
	return n, true
}

// forget removes the term of an entry that expired at tick, if it would linger.
// Normally a term leaves by itself, at the same horizon on all nodes. It lingers if
// the record was announced with less remaining than its timeout.
func (s *shard) forget(e *entry, tick int64) {
	m := s.modes.at(e.mode)
	v := Version{e.clock, m.node}
	if termOf(0, v, m.timeout).leave <= tick+lingerTicks {
		return
	}
	k := s.key(e)
	hash := keyHash(&k)
	tm := termOf(hash, v, m.timeout)
	s.calendar.drop(sliceIn(hash), &tm)
}
