package conntable

import "time"

// A priority decides which entries give way in a full table: the lowest first.
type priority uint8

const (
	priorityEndMarker priority = iota
	// priorityClosed is for tombstones, and for connections that either side has closed.
	priorityClosed
	// priorityHandshake keeps a SYN flood from evicting the connections of real clients.
	priorityHandshake
	// priorityFlow is for protocols without a close. Most of their entries are long over.
	priorityFlow
	// priorityOpen is for established connections and templates.
	priorityOpen
	numPriorities
)

// The states are those of include/net/ip_vs.h.
const (
	protocolTCP     = 6
	tcpEstablished  = 1
	tcpFinWait      = 4
	tcpLastAck      = 8
	protocolSCTP    = 132
	sctpEstablished = 8
)

func priorityOf(r *Record) priority {
	isTCP, isSCTP := r.Protocol == protocolTCP, r.Protocol == protocolSCTP
	switch {
	case r.Deleted:
		return priorityClosed
	case r.Template, isTCP && r.State == tcpEstablished, isSCTP && r.State == sctpEstablished:
		return priorityOpen
	case isTCP && r.State >= tcpFinWait && r.State <= tcpLastAck, isSCTP && r.State > sctpEstablished:
		return priorityClosed
	case isTCP, isSCTP:
		return priorityHandshake
	}
	return priorityFlow
}

// wheelOf returns the timer wheel that e is on.
func (s *shard) wheelOf(e *entry) *timerWheel { return &s.wheels[s.attrs.at(e.attrsID).priority] }

// OnUndelivered makes the table call handle with each record that Take will never return for the
// queues q: a full table has refused or evicted it, or it has expired, and then has no time
// remaining. handle must not use the table. Call OnUndelivered before the table is used.
func (t *Table) OnUndelivered(handle func(r Record, q Queue)) {
	for i := range t.shards {
		t.shards[i].onUndelivered = handle
	}
}

// reportUndelivered passes e, which has this id, to onUndelivered if q names a queue.
func (s *shard) reportUndelivered(e *entry, id uint32, q Queue, now time.Duration) {
	if q == 0 {
		return
	}
	var r Record
	deadline := e.expiresAt(now)
	// Only a live entry can be read, so it is read as of its last moment.
	if s.readRecord(e, id, &r, deadline-1) {
		r.Remaining = max(0, deadline-now)
		s.onUndelivered(r, q)
	}
}

// reserveEntry reserves space in s for the new record r, and reports whether it could.
func (t *Table) reserveEntry(s *shard, r *Record, deadline, now time.Duration) bool {
	if t.entryCount.Add(1) <= t.maxEntries {
		return true
	}
	t.entryCount.Add(-1)
	id := s.findEvictable(priorityOf(r), deadline, now)
	if id == 0 {
		return false
	}
	if e := s.entries.at(id); e.flagBits&bitEndMarker == 0 {
		s.reportUndelivered(e, id, e.queues, now)
		s.removeFromDigests(e)
		t.evictions.Add(1)
	}
	t.dropEntry(s, id)
	t.entryCount.Add(1)
	return true
}

// findEvictable returns an entry with a lower priority than p, or else one with the same that
// expires before deadline, or else 0.
func (s *shard) findEvictable(p priority, deadline, now time.Duration) uint32 {
	for lower := range p {
		if id := s.findFirstToExpire(&s.wheels[lower], now); id != 0 {
			return id
		}
	}
	id := s.findFirstToExpire(&s.wheels[p], now)
	if id == 0 || deadlineSecond(s.entries.at(id).expiresAt(now)) >= deadlineSecond(deadline) {
		return 0
	}
	return id
}

// findFirstToExpire returns one of w's entries that expire first, or 0 if w is empty. A refreshed
// entry is still in the slot for its old deadline, so the search moves it to the right slot. It
// settles for the last of maxEvictionTries such entries.
func (s *shard) findFirstToExpire(w *timerWheel, now time.Duration) (id uint32) {
	for range maxEvictionTries {
		id = w.earliestEntry()
		if id == 0 {
			break
		}
		e := s.entries.at(id)
		slot := e.wheelSlot
		w.remove(&s.entries, e)
		w.add(&s.entries, e, id, e.expiresAt(now))
		if e.wheelSlot == slot {
			break
		}
	}
	return id
}
