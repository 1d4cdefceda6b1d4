package conntable

import (
	"encoding/binary"
	"time"
)

const (
	// maxWalkSlotsPerLock bounds the entries, used or free, that Walk visits while it holds a
	// shard's lock.
	maxWalkSlotsPerLock = 256

	recordsPerEachBatch = 128
)

// A Cursor is the position of Table.Walk in the table. The zero Cursor starts at the
// beginning, and lists the entries in no particular order.
type Cursor struct {
	shard int
	// lastEntryID is the id of the last entry visited in the shard.
	lastEntryID uint32

	isRanked bool
	rank     uint8
	// recentSince is the lowest Version.Clock that counts as recently announced.
	recentSince uint64
}

// A walk from RankedCursor makes one pass over the table for each of these ranks, most
// important first.
const (
	// rankActive is for entries with a long timeout that were announced recently.
	rankActive = iota
	// rankIdle is for the other entries with a long timeout, such as idle established
	// connections.
	rankIdle
	// rankShortLived is for closing connections, short UDP flows and tombstones.
	rankShortLived
	numRanks
)

const (
	// maxActiveRankAge is how recently a connection must have been announced to get
	// rankActive.
	maxActiveRankAge = time.Minute
	// minLongLivedTimeout is the timeout below which an entry gets rankShortLived.
	minLongLivedTimeout = time.Minute
)

// RankedCursor starts a walk that returns the most important entries first: recently
// announced ones with long timeouts, then others with long timeouts, then the rest.
// It makes three passes over the table.
func (t *Table) RankedCursor() Cursor {
	now := t.clock.Now()
	return Cursor{isRanked: true, recentSince: now - min(now, uint64(maxActiveRankAge/time.Microsecond))}
}

// CursorSize is the size of a Cursor's binary form in bytes.
const CursorSize = 14

// AppendTo appends a cursor from RankedCursor in binary form, so that a walk can be resumed
// later. The fields are big-endian: recentSince (64 bits), rank (8), shard (8) and lastEntryID
// (32).
func (c *Cursor) AppendTo(b []byte) []byte {
	b = binary.BigEndian.AppendUint64(b, c.recentSince)
	return binary.BigEndian.AppendUint32(append(b, c.rank, uint8(c.shard)), c.lastEntryID)
}

// ParseCursor reads the output of AppendTo, for the same table. It reports false
// for malformed input. Every cursor that it accepts is safe to use.
func ParseCursor(b []byte) (Cursor, bool) {
	if len(b) < CursorSize || b[8] >= numRanks || b[9] > shardCount {
		return Cursor{}, false
	}
	return Cursor{
		isRanked: true, recentSince: binary.BigEndian.Uint64(b), rank: b[8], shard: int(b[9]), lastEntryID: binary.BigEndian.Uint32(b[10:]),
	}, true
}

// Walk fills recs with the entries and tombstones after c, and advances c. It
// returns their number, which is 0 at the end. If in is not nil, it visits only
// those slices.
//
// An entry that exists throughout the walk is returned once, in its old or new
// state. An entry that is added or removed meanwhile may be missed. A ranked walk
// may also miss an updated entry. A walk holds nothing in the table, so it can be
// abandoned or resumed at any time.
func (t *Table) Walk(c *Cursor, in *Slices, recs []Record) int {
	n := 0
	for n < len(recs) && !c.isDone() {
		if in != nil && !shardHasAnySlice(in, c.shard) {
			c.advanceToNextShard()
			continue
		}
		var end bool
		n, end = t.shards[c.shard].walkEntries(c, in, recs, n, t.age())
		if end {
			c.advanceToNextShard()
		}
	}
	return n
}

func (c *Cursor) isDone() bool { return c.shard >= shardCount }

func (c *Cursor) advanceToNextShard() {
	c.shard, c.lastEntryID = c.shard+1, 0
	if c.shard == shardCount && c.isRanked && c.rank < numRanks-1 {
		c.shard, c.rank = 0, c.rank+1
	}
}

// isInCurrentPass reports whether e has the rank that the walk is listing now. The rank
// depends only on the record, so an unchanged entry is returned once.
func (c *Cursor) isInCurrentPass(s *shard, e *entry) bool {
	if !c.isRanked {
		return true
	}
	rank := uint8(rankShortLived)
	if !e.isDeleted() && s.attrs.at(e.attrsID).timeout >= minLongLivedTimeout {
		rank = rankIdle
		if e.versionClock >= c.recentSince {
			rank = rankActive
		}
	}
	return rank == c.rank
}

// walkEntries visits up to maxWalkSlotsPerLock slots, and stores their records in recs from
// index n on. It returns the new n, and whether the shard has no more entries.
func (s *shard) walkEntries(c *Cursor, in *Slices, recs []Record, n int, now time.Duration) (int, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for range maxWalkSlotsPerLock {
		if c.lastEntryID >= s.entries.highestID {
			return n, true
		}
		if n == len(recs) {
			break
		}
		c.lastEntryID++
		e := s.entries.at(c.lastEntryID)
		if e.flagBits&bitInUse == 0 || !c.isInCurrentPass(s, e) || !s.isInSlices(in, e) || !s.readRecord(e, c.lastEntryID, &recs[n], now) {
			continue
		}
		if e.queues&ToPeers != 0 {
			e.flagBits |= bitSeenByWalk
		}
		n++
	}
	return n, c.lastEntryID >= s.entries.highestID
}

// Slots returns the number of places for entries, used or free, that a walk visits. It is about
// the greatest size that the table has had.
func (t *Table) Slots() int {
	n := 0
	for i := range t.shards {
		s := &t.shards[i]
		s.mu.Lock()
		n += int(s.entries.highestID)
		s.mu.Unlock()
	}
	return n
}

// WalkNode is like Walk from the zero Cursor, but returns only the connections whose newest
// record is from node. Other entries cost a small part of what Walk takes to copy them. It
// visits at most maxSlots places (see Slots), and returns how many that were: 0 at the end. The
// records must not be given to peers as they are, because the table does not note the walk.
func (t *Table) WalkNode(c *Cursor, node NodeID, maxSlots int, recs []Record) (n, slots int) {
	return t.walkSelected(c, maxSlots, recs, func(m *connAttrs, _ *entry, _ time.Duration) bool { return m.versionNode == node })
}

// WalkRenewable is like WalkNode, but returns the entries that may need a later deadline soon. These
// are node's entries that were announced more than half of their timeout ago, and all entries that
// expire within the given time and are neither closed nor handshakes.
func (t *Table) WalkRenewable(c *Cursor, node NodeID, within time.Duration, maxSlots int, recs []Record) (n, slots int) {
	clock := t.clock.Now()
	return t.walkSelected(c, maxSlots, recs, func(m *connAttrs, e *entry, now time.Duration) bool {
		isHalfOver := m.versionNode == node && e.versionClock+toMicros(m.timeout/2) < clock
		return isHalfOver || m.priority >= priorityFlow && e.expiresAt(now)-now <= within
	})
}

func (t *Table) walkSelected(c *Cursor, maxSlots int, recs []Record, selects func(m *connAttrs, e *entry, now time.Duration) bool) (n, slots int) {
	now := t.age()
	for n < len(recs) && slots < maxSlots && !c.isDone() {
		s := &t.shards[c.shard]
		s.mu.Lock()
		first := c.lastEntryID
		last := min(s.entries.highestID, first+uint32(min(maxSlots-slots, maxWalkSlotsPerLock)))
		id := first
		for id < last && n < len(recs) {
			id++
			e := s.entries.at(id)
			if e.flagBits&(bitInUse|bitDeleted) == bitInUse && selects(s.attrs.at(e.attrsID), e, now) && s.readRecord(e, id, &recs[n], now) {
				n++
			}
		}
		c.lastEntryID, slots = id, slots+int(id-first)
		if id >= s.entries.highestID {
			c.advanceToNextShard()
		}
		s.mu.Unlock()
	}
	return n, slots
}

// isInSlices reports whether e is in one of the slices. A nil set stands for all.
func (s *shard) isInSlices(slices *Slices, e *entry) bool {
	if slices == nil {
		return true
	}
	k := s.keyOf(e)
	return slices.Has(SliceOf(&k))
}

// shardHasAnySlice reports whether shard n holds any slice of the set in.
func shardHasAnySlice(in *Slices, n int) bool {
	for i := n; i < SliceCount; i += shardCount {
		if in.Has(i) {
			return true
		}
	}
	return false
}

// Each calls yield for every entry that Walk returns, until yield returns false.
// yield may use the table, but must not retain r.
func (t *Table) Each(yield func(r *Record) bool) {
	recs := make([]Record, recordsPerEachBatch)
	var c Cursor
	for {
		n := t.Walk(&c, nil, recs)
		if n == 0 {
			return
		}
		for i := range n {
			if !yield(&recs[i]) {
				return
			}
		}
	}
}
