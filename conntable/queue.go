package conntable

import "time"

// A Queue is a set of bits, one for each reader of changed entries. The table
// records which queues an entry is on, so an entry that changes again before its
// turn is not queued twice.
type Queue uint8

// The queues, named after the destination of their entries.
const (
	// ToPeers holds local updates that wait to be announced.
	ToPeers Queue = 1 << iota
	// ToKernel holds peers' updates that wait to be injected.
	ToKernel
	// ToLegacy holds local updates that wait to be sent to legacy directors.
	ToLegacy
)

// A Ref is the position of an entry in the table. Callers keep Refs in their queues, and pass
// them to Take. A Ref may outlive its entry.
type Ref struct{ shard, entryID int32 }

// enqueue puts e on the queues q, and returns those that it was not yet on.
func (e *entry) enqueue(q Queue) Queue {
	added := q &^ e.queues
	e.queues |= q
	if added&ToPeers != 0 {
		e.flagBits &^= bitSeenByWalk
	}
	return added
}

// Enqueue puts the entry of k on the queues q as Apply does. It returns the queues that the
// entry was not on yet; the caller must put ref on those.
func (t *Table) Enqueue(k Key, q Queue) (ref Ref, queued Queue) {
	s, at := t.shardFor(keyHash(&k))
	s.mu.Lock()
	defer s.mu.Unlock()
	p := s.lookupKeyOf(&k)
	e, id := s.findEntry(&p)
	if e == nil {
		return ref, 0
	}
	return Ref{at, int32(id)}, e.enqueue(q)
}

// Take takes the entry at ref off queue q and copies its newest state to r. It
// reports false when there is nothing to do: the entry is gone, past its
// deadline, or not on q.
func (t *Table) Take(ref Ref, q Queue, r *Record) bool {
	s := &t.shards[ref.shard]
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.dequeueRecord(uint32(ref.entryID), q, r, t.age())
}

func (s *shard) dequeueRecord(id uint32, q Queue, r *Record, now time.Duration) bool {
	if id == 0 || id > s.entries.highestID {
		return false
	}
	e := s.entries.at(id)
	if e.queues&q == 0 {
		return false
	}
	e.queues &^= q
	moved := e.flagBits&bitDestMoved != 0
	if q&ToKernel != 0 {
		e.flagBits &^= bitDestMoved
	}
	alive := s.readRecord(e, id, r, now)
	if !alive {
		s.reportUndelivered(e, id, q, now)
	}
	r.Moved = moved
	return alive
}

// NoteMove marks that the kernel and the table have different real servers for k.
// The next Take from ToKernel sets Record.Moved and clears the mark.
func (t *Table) NoteMove(k Key) {
	s, _ := t.shardFor(keyHash(&k))
	s.mu.Lock()
	defer s.mu.Unlock()
	p := s.lookupKeyOf(&k)
	if e, _ := s.findEntry(&p); e != nil {
		e.flagBits |= bitDestMoved
	}
}

// queueMarkShift is the distance within entry.queues from a queue's bit to the bit that
// Table.Mark sets for that queue.
const queueMarkShift = 4

// Mark sets a flag on the entry at ref, for queue q. It reports whether the entry is on q and
// did not have the flag yet. By marking all its Refs, a queue finds those that are stale, or
// duplicated because another entry reused the slot.
func (t *Table) Mark(ref Ref, q Queue) bool {
	s := &t.shards[ref.shard]
	s.mu.Lock()
	defer s.mu.Unlock()
	e := s.entries.at(uint32(ref.entryID))
	if e.queues&q == 0 || e.queues&(q<<queueMarkShift) != 0 {
		return false
	}
	e.queues |= q << queueMarkShift
	return true
}

// Unmark clears the flag that Mark set on the entry at ref for queue q.
func (t *Table) Unmark(ref Ref, q Queue) {
	s := &t.shards[ref.shard]
	s.mu.Lock()
	defer s.mu.Unlock()
	s.entries.at(uint32(ref.entryID)).queues &^= q << queueMarkShift
}
