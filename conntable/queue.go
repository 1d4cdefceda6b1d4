package conntable

import "time"

// A Queue is a set of bits, one for each reader of changed entries. The table
// records which queues an entry is on, so an entry that changes again before its
// turn is not queued twice.
type Queue uint8

// Queues.
const (
	// ToPeers holds local updates that wait to be announced.
	ToPeers Queue = 1 << iota
	// ToKernel holds peers' updates that wait to be injected.
	ToKernel
	// ToLegacy holds local updates that wait to be sent to legacy directors.
	ToLegacy
)

// A Ref names an entry for Take. It may outlive the entry.
type Ref struct{ shard, slot int32 }

// enqueue puts e on the queues q, and returns those that it was not yet on.
func (e *entry) enqueue(q Queue) Queue {
	added := q &^ e.queues
	e.queues |= q
	if added&ToPeers != 0 {
		e.bits &^= bitWalked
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
	id := s.find(&p)
	if id == 0 {
		return ref, 0
	}
	return Ref{at, int32(id)}, s.entries.at(id).enqueue(q)
}

// Take takes the entry at ref off queue q and copies its newest state to r. It
// reports false when there is nothing to do: the entry is gone, past its
// deadline, or not on q.
func (t *Table) Take(ref Ref, q Queue, r *Record) bool {
	s := &t.shards[ref.shard]
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.take(uint32(ref.slot), q, r, t.elapsed())
}

func (s *shard) take(id uint32, q Queue, r *Record, now time.Duration) bool {
	if id == 0 || id > s.entries.used || s.entries.at(id).queues&q == 0 {
		return false
	}
	e := s.entries.at(id)
	e.queues &^= q
	moved := e.bits&bitMoved != 0
	if q&ToKernel != 0 {
		e.bits &^= bitMoved
	}
	alive := s.readRecord(id, r, now)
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
	if id := s.find(&p); id != 0 {
		s.entries.at(id).bits |= bitMoved
	}
}

// markShift is the position of the marks within entry.queues.
const markShift = 4

// Mark marks the entry at ref for queue q. It reports whether the entry is on q and
// was unmarked. A queue uses it to find Refs that are stale, or duplicated because
// another entry reused the slot.
func (t *Table) Mark(ref Ref, q Queue) bool {
	s := &t.shards[ref.shard]
	s.mu.Lock()
	defer s.mu.Unlock()
	e := s.entries.at(uint32(ref.slot))
	if e.queues&q == 0 || e.queues&(q<<markShift) != 0 {
		return false
	}
	e.queues |= q << markShift
	return true
}

// Unmark undoes Mark.
func (t *Table) Unmark(ref Ref, q Queue) {
	s := &t.shards[ref.shard]
	s.mu.Lock()
	defer s.mu.Unlock()
	s.entries.at(uint32(ref.slot)).queues &^= q << markShift
}
