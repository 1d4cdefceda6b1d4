package conntable

import (
	"encoding/binary"
	"time"
)

const (
	// walkStep bounds the slots that a walk visits under one lock.
	walkStep = 256

	eachChunk = 128
)

// A Cursor is the position of a walk. The zero Cursor starts an unordered walk.
type Cursor struct {
	shard int
	id    uint32 // the last slot visited

	ranked bool
	rank   uint8
	since  uint64 // entries from this Version.Clock on are lively
}

// Ranks, in the order of a ranked walk.
const (
	rankLively  = iota // lasting and recently announced: the client is active
	rankLasting        // lasting: long timeouts, as of established connections
	rankPassing        // closing connections, short UDP, tombstones
	ranks
)

const (
	livelyFor = time.Minute // greatest age of a lively entry's version
	lastingAt = time.Minute // shortest timeout of a lasting entry
)

// RankedCursor starts a walk that returns the most important entries first: recently
// announced ones with long timeouts, then others with long timeouts, then the rest.
// It makes three passes over the table.
func (t *Table) RankedCursor() Cursor {
	now := t.clock.Now()
	return Cursor{ranked: true, since: now - min(now, uint64(livelyFor/time.Microsecond))}
}

// CursorSize is the size of a Cursor's binary form in bytes.
const CursorSize = 14

// AppendTo appends the binary form of a ranked walk's cursor: since (64), rank
// (8), shard (8), id (32), big-endian.
func (c *Cursor) AppendTo(b []byte) []byte {
	b = binary.BigEndian.AppendUint64(b, c.since)
	return binary.BigEndian.AppendUint32(append(b, c.rank, uint8(c.shard)), c.id)
}

// ParseCursor reads the output of AppendTo, for the same table. It reports false
// for malformed input. Every cursor that it accepts is safe to use.
func ParseCursor(b []byte) (Cursor, bool) {
	if len(b) < CursorSize || b[8] >= ranks || b[9] > shardCount {
		return Cursor{}, false
	}
	return Cursor{
		ranked: true, since: binary.BigEndian.Uint64(b), rank: b[8], shard: int(b[9]), id: binary.BigEndian.Uint32(b[10:]),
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
	for n < len(recs) && !c.done() {
		if in != nil && !shardHas(in, c.shard) {
			c.nextShard()
			continue
		}
		var end bool
		n, end = t.shards[c.shard].walk(c, in, recs, n, t.now())
		if end {
			c.nextShard()
		}
	}
	return n
}

func (c *Cursor) done() bool { return c.shard >= shardCount }

func (c *Cursor) nextShard() {
	c.shard, c.id = c.shard+1, 0
	if c.shard == shardCount && c.ranked && c.rank < ranks-1 {
		c.shard, c.rank = 0, c.rank+1
	}
}

// wants reports whether e belongs to this pass of the walk. The rank depends only
// on the record, so an unchanged entry is returned once.
func (c *Cursor) wants(s *shard, e *entry) bool {
	if !c.ranked {
		return true
	}
	rank := uint8(rankPassing)
	if !e.deleted() && s.modes.at(e.mode).timeout >= lastingAt {
		rank = rankLasting
		if e.clock >= c.since {
			rank = rankLively
		}
	}
	return rank == c.rank
}

// walk looks at some entries, and puts them into recs from n on. It returns
// the new n, and whether the shard has no more.
func (s *shard) walk(c *Cursor, in *Slices, recs []Record, n int, now time.Duration) (int, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for range walkStep {
		if c.id >= s.entries.used {
			return n, true
		}
		if n == len(recs) {
			break
		}
		c.id++
		e := s.entries.at(c.id)
		if e.bits&bitLive == 0 || !c.wants(s, e) || !s.in(in, e) || !s.read(c.id, &recs[n], now) {
			continue
		}
		if e.queues&ToPeers != 0 {
			e.bits |= bitShown
		}
		n++
	}
	return n, c.id >= s.entries.used
}

// in reports whether e is in one of the slices.
func (s *shard) in(slices *Slices, e *entry) bool {
	if slices == nil {
		return true
	}
	k := s.key(e)
	return slices.Has(SliceOf(&k))
}

// shardHas reports whether any slice of shard n is in in.
func shardHas(in *Slices, n int) bool {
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
	recs := make([]Record, eachChunk)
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
