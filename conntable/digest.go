package conntable

import (
	"encoding/binary"
	"math/bits"
	"time"
)

const (
	// SliceCount is the number of slices of the key space.
	SliceCount = 1024

	// HorizonTick is the resolution of horizons, in the microseconds of
	// Version.Clock. A horizon is rounded down to the last complete tick.
	HorizonTick = 1 << horizonBits
	horizonBits = 20

	// HorizonReach is how far a horizon may lie behind the newest version.
	HorizonReach = reachTicks * HorizonTick
	reachTicks   = 32

	sliceBits   = 10
	shardSlices = SliceCount / shardCount
)

// SliceOf returns the slice of k, the same on all nodes.
func SliceOf(k *Key) int { return int(keyHash(k) >> (64 - sliceBits)) }

// Digests are the digests of all slices at one horizon. Equal tables have equal
// Digests.
type Digests [SliceCount]uint64

// Sum combines all digests into one.
func (d *Digests) Sum() uint64 {
	var h uint64
	for _, s := range d {
		h = mix(h, s)
	}
	return h
}

// Diff returns the slices in which d and e differ.
func (d *Digests) Diff(e *Digests) Slices {
	var diff Slices
	for i := range d {
		if d[i] != e[i] {
			diff.Add(i)
		}
	}
	return diff
}

// Slices is a set of slices.
type Slices [SliceCount / 64]uint64

// Add adds slice i.
func (s *Slices) Add(i int) { s[i/64] |= 1 << (i % 64) }

// Has reports whether slice i is in s.
func (s *Slices) Has(i int) bool { return s[i/64]&(1<<(i%64)) != 0 }

// Len returns the number of slices in s.
func (s *Slices) Len() int {
	n := 0
	for _, w := range s {
		n += bits.OnesCount64(w)
	}
	return n
}

// Digests fills d with the digests at horizon, a reading of Version.Clock. It
// reports false if the horizon is too old: a later one was already requested, or
// the table has versions more than HorizonReach after it.
func (t *Table) Digests(horizon uint64, d *Digests) bool {
	tick := int64(min(horizon, MaxClock)>>horizonBits) - 1
	for i := range t.shards {
		if !t.shards[i].copyDigests(i, tick, d) {
			return false
		}
	}
	return true
}

func (s *shard) copyDigests(n int, tick int64, d *Digests) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.calendar.currentTick > tick {
		return false
	}
	s.calendar.advance(tick)
	for j, sum := range s.calendar.sums {
		d[j*shardCount+n] = sum
	}
	return true
}

// A digestTerm is one record's contribution to its slice's digest, from tick enter until
// tick leave.
//
// leave is the quantised deadline. It depends only on version and timeout, never on
// a node's own clock. So all nodes drop the term between the same two horizons,
// shortly before any of them expires the entry.
type digestTerm struct {
	sum uint64
	// enter and leave are ticks of Version.Clock.
	enter, leave int64
	// level is the calendar level on which leave is scheduled.
	level uint8
}

const (
	calendarLevels = 7
	calendarSlots  = 64

	// neverTick is the leave tick for timeouts beyond the calendar's reach of 101 days.
	neverTick = 1<<63 - 1

	// A term leaves early by two ticks, for the record's transit to the peers, and by
	// 1/1024 of the timeout, for clock drift.
	transitTicks = 2
	driftDivisor = 1024
)

// LegacyNode is the node in the versions of records from legacy directors, which
// use the kernel's protocol. No real node has this name: names have no spaces.
var LegacyNode = NodeIDOf("legacy directors")

// LegacyLag is how old a legacy record may be on arrival. Its version is backdated
// by as much. A kernel flushes a partial buffer after 2 s, and checks once a second
// (include/net/ip_vs.h, IPVS_SYNC_FLUSH_TIME, IPVS_SYNC_CHECK_PERIOD).
const LegacyLag = 3 * time.Second

// legacyTicks is LegacyLag, rounded up.
const legacyTicks = (int64(LegacyLag/time.Microsecond) + HorizonTick - 1) >> horizonBits

// enterTickOf returns the tick at which a record with version v enters the digests.
// That is the version's tick, plus LegacyLag for a legacy record. Otherwise a
// legacy record would miss its horizon on all nodes but the one that received it.
func enterTickOf(v Version) int64 {
	tick := int64(v.Clock >> horizonBits)
	if v.Node == LegacyNode {
		tick += legacyTicks
	}
	return tick
}

// termOf returns the term of a record whose key has this hash. A found entry has an
// empty term, because its version is not a time.
func termOf(hash uint64, v Version, timeout time.Duration) digestTerm {
	if v.Clock < LiveClock {
		return digestTerm{}
	}
	life := uint64(max(0, timeout) / time.Microsecond)
	tm := digestTerm{sum: mix(mix(hash, v.Clock), uint64(v.Node)), enter: enterTickOf(v), leave: neverTick}
	ticks := int64(life >> horizonBits)
	for level := range uint8(calendarLevels) {
		if ticks < calendarSlots/2<<(3*level) {
			last := int64((v.Clock+life-life/driftDivisor)>>horizonBits) - transitTicks
			tm.level, tm.leave = level, last&^(1<<(3*level)-1)
			break
		}
	}
	if tm.leave <= tm.enter {
		return digestTerm{}
	}
	return tm
}

// A calendar holds the digests of a shard's slices at currentTick, and their scheduled
// changes.
//
// Sums are XORs, so adding and removing a term are the same operation. All changes
// to a slice in one tick combine into one number. A table change thus costs a few
// XORs and no memory, and a horizon needs no search.
//
// Level l has 64 slots of 8^l ticks. Ticks within HorizonReach are exact. A later
// deadline has the precision of its level, between 1/4 and 1/32 of the timeout.
type calendar struct {
	currentTick int64
	sums        [shardSlices]uint64
	levels      [calendarLevels]*[calendarSlots][shardSlices]uint64
}

// toggle XORs sum into the slice at tick, or at once if tick has passed. tick must be a
// multiple of 8^level, and within the level's reach. A second toggle undoes the first.
func (c *calendar) toggle(slice int, sum uint64, tick int64, level uint8) {
	switch {
	case tick == neverTick:
	case tick <= c.currentTick:
		c.sums[slice] ^= sum
	default:
		if c.levels[level] == nil {
			c.levels[level] = new([calendarSlots][shardSlices]uint64)
		}
		c.levels[level][(tick>>(3*level))%calendarSlots][slice] ^= sum
	}
}

// replace swaps the term old for next. The old term leaves at enter, the new record's tick,
// and not at the new record's time of arrival. So each horizon's sum has the record that was
// newest at that horizon, despite delays, duplicates and skipped records.
//
// One exception: if a node's own record closely follows a legacy record, two tables
// may differ until the legacy record's enter tick.
func (c *calendar) replace(slice int, old, next *digestTerm, enter int64) {
	c.advance(enter - reachTicks)
	enter = max(enter, old.enter)
	if old.sum != 0 && old.leave > enter {
		c.toggle(slice, old.sum, old.leave, old.level)
		c.toggle(slice, old.sum, enter, 0)
	}
	if next.sum != 0 {
		c.toggle(slice, next.sum, next.enter, 0)
		c.toggle(slice, next.sum, next.leave, next.level)
	}
}

// drop removes a term from all horizons.
func (c *calendar) drop(slice int, tm *digestTerm) {
	if tm.sum != 0 {
		c.toggle(slice, tm.sum, tm.enter, 0)
		c.toggle(slice, tm.sum, tm.leave, tm.level)
	}
}

// advance moves the sums forward to tick. It costs at most one turn of each level, whatever
// the distance.
func (c *calendar) advance(tick int64) {
	if tick <= c.currentTick {
		return
	}
	for l, slots := range c.levels {
		if slots == nil {
			continue
		}
		from, to := c.currentTick>>(3*l), tick>>(3*l)
		for n := max(from, to-calendarSlots) + 1; n <= to; n++ {
			slot := &slots[n%calendarSlots]
			for i := range slot {
				c.sums[i] ^= slot[i]
			}
			*slot = [shardSlices]uint64{}
		}
	}
	c.currentTick = tick
}

// keyHash is the hash of k that all nodes agree on.
func keyHash(k *Key) uint64 {
	client, virtual := k.Client.Addr().As16(), k.Virtual.Addr().As16()
	var kind uint64
	if k.Template {
		kind = 1
	}
	kind = kind<<2 | uint64(familyOf(k.Client.Addr()))
	h := mix(0, binary.BigEndian.Uint64(client[:8]))
	h = mix(h, binary.BigEndian.Uint64(client[8:]))
	h = mix(h, binary.BigEndian.Uint64(virtual[:8]))
	h = mix(h, binary.BigEndian.Uint64(virtual[8:]))
	return mix(h, uint64(k.Client.Port())<<32|uint64(k.Virtual.Port())<<16|uint64(k.Protocol)<<8|kind)
}

// mix folds v into h (the multiplier is 2^64 over the golden ratio).
func mix(h, v uint64) uint64 {
	hi, lo := bits.Mul64(h^v^0x9e3779b97f4a7c15, 0x9e3779b97f4a7c15)
	return (hi ^ lo) + v
}
