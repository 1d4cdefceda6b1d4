package conntable

import (
	"math/bits"
	"time"
)

const (
	// SliceCount is the number of slices into which a hash divides all keys. Each slice has
	// its own digest, so that two nodes need to exchange only the slices that differ.
	SliceCount = 1024

	// HorizonTick is the resolution of horizons, the past moments as of which two tables are
	// compared. It is about one second, in the microseconds of Version.Clock. A horizon is
	// rounded down to the last complete tick.
	HorizonTick     = 1 << horizonTickBits
	horizonTickBits = 20

	// HorizonReach is how far back Table.Digests can look: the greatest distance, in
	// microseconds, from the table's newest version to a horizon.
	HorizonReach      = horizonReachTicks * HorizonTick
	horizonReachTicks = 32

	sliceIndexBits = 10
	slicesPerShard = SliceCount / shardCount
)

// SliceOf returns the number of the slice (the part of the key space) that k hashes to. It is
// the same on all nodes.
func SliceOf(k *Key) int { return int(keyHash(k) >> (64 - sliceIndexBits)) }

// Digests holds a checksum for each slice of a table, as of one past moment (the horizon).
// Equal tables have equal Digests.
type Digests [SliceCount]uint64

// Sum combines all digests into one.
func (d *Digests) Sum() uint64 {
	var h uint64
	for _, s := range d {
		h = mixHash(h, s)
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

// Slices is a bit set of slice numbers (see SliceOf).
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
	tick := int64(min(horizon, MaxClock)>>horizonTickBits) - 1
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
	if s.digests.currentTick > tick {
		return false
	}
	s.digests.advanceTo(tick)
	for j, sum := range s.digests.digestBySlice {
		d[j*shardCount+n] = sum
	}
	return true
}

// A digestTerm is the number that one record contributes to the XOR digest of its slice, and
// the time for which it does so: from enterTick until leaveTick.
//
// leaveTick is the record's deadline, rounded down. It depends only on version and timeout,
// never on a node's own clock. So all nodes drop the term between the same two horizons,
// shortly before any of them expires the entry.
type digestTerm struct {
	recordHash uint64
	// enterTick and leaveTick are readings of Version.Clock, in units of HorizonTick.
	enterTick, leaveTick int64
	// calendarLevel is the level of the digestCalendar that holds the term's removal at
	// leaveTick.
	calendarLevel uint8
}

const (
	calendarLevels        = 7
	calendarSlotsPerLevel = 64

	// neverTick is the leaveTick of a record that stays in the digests for ever, because its
	// timeout exceeds the 101 days that the calendar covers.
	neverTick = 1<<63 - 1

	// A record leaves the digests shortly before it expires. The margin is two ticks for its
	// transit to the peers, plus 1/1024 of its timeout for clock drift.
	transitMarginTicks = 2
	clockDriftDivisor  = 1024
)

// LegacyNode is the node in the versions of records from legacy directors, which
// use the kernel's protocol. No real node has this name: names have no spaces.
var LegacyNode = NodeIDOf("legacy directors")

// LegacyLag is how old a legacy record may be on arrival. Its version is backdated
// by as much. A kernel flushes a partial buffer after 2 s, and checks once a second
// (include/net/ip_vs.h, IPVS_SYNC_FLUSH_TIME, IPVS_SYNC_CHECK_PERIOD).
const LegacyLag = 3 * time.Second

// legacyLagTicks is LegacyLag, rounded up.
const legacyLagTicks = (int64(LegacyLag/time.Microsecond) + HorizonTick - 1) >> horizonTickBits

// digestEnterTickOf returns the tick at which a record with version v enters the digests.
// That is the version's tick, plus LegacyLag for a legacy record. Otherwise a
// legacy record would miss its horizon on all nodes but the one that received it.
func digestEnterTickOf(v Version) int64 {
	tick := int64(v.Clock >> horizonTickBits)
	if v.Node == LegacyNode {
		tick += legacyLagTicks
	}
	return tick
}

// digestTermOf returns what a record contributes to the digests, given the hash of its key. An
// entry that was read from the kernel's table (v below LiveClock) contributes nothing, because
// its version is not a time.
func digestTermOf(hash uint64, v Version, timeout time.Duration) digestTerm {
	if v.Clock < LiveClock {
		return digestTerm{}
	}
	life := toMicros(timeout)
	tm := digestTerm{recordHash: mixHash(mixHash(hash, v.Clock), uint64(v.Node)), enterTick: digestEnterTickOf(v), leaveTick: neverTick}
	// The level is the lowest of which the timeout takes less than half.
	if level := uint8(bits.Len64(life>>horizonTickBits/(calendarSlotsPerLevel/2))+2) / 3; level < calendarLevels {
		last := int64((v.Clock+life-life/clockDriftDivisor)>>horizonTickBits) - transitMarginTicks
		tm.calendarLevel, tm.leaveTick = level, last&^(1<<(3*level&63)-1)
	}
	if tm.leaveTick <= tm.enterTick {
		return digestTerm{}
	}
	return tm
}

// A digestCalendar holds the digests of a shard's slices as of currentTick. It also holds the
// changes that take effect at later ticks, when records enter or leave the digests.
//
// Sums are XORs, so adding and removing a term are the same operation. All changes
// to a slice in one tick combine into one number. A table change thus costs a few
// XORs and no memory, and a horizon needs no search.
//
// Level l has 64 slots of 8^l ticks. Ticks within HorizonReach are exact. A later
// deadline has the precision of its level, between 1/4 and 1/32 of the timeout.
type digestCalendar struct {
	currentTick      int64
	digestBySlice    [slicesPerShard]uint64
	scheduledChanges [calendarLevels]*[calendarSlotsPerLevel][slicesPerShard]uint64
}

// toggleTerm adds a record's hash to the slice's digest at tick, or at once if tick has
// passed. The digest is an XOR, so a second call undoes the first. tick must be a multiple of
// 8^level, and within the time that the level covers.
func (c *digestCalendar) toggleTerm(slice int, sum uint64, tick int64, level uint8) {
	switch {
	case tick == neverTick:
	case tick <= c.currentTick:
		c.digestBySlice[slice] ^= sum
	default:
		if c.scheduledChanges[level] == nil {
			c.scheduledChanges[level] = new([calendarSlotsPerLevel][slicesPerShard]uint64)
		}
		c.scheduledChanges[level][uint64(tick)>>(3*level&63)%calendarSlotsPerLevel][slice] ^= sum
	}
}

// replaceTerm updates a slice's digest when a record is replaced by a newer one. The old term
// leaves at enter, the tick of the new record's version, and not when the new record arrives.
// So each horizon's digest has the record that was newest at that horizon, despite delays,
// duplicates and skipped records.
//
// One exception: if a node's own record closely follows a legacy record, two tables
// may differ until the legacy record's enter tick.
func (c *digestCalendar) replaceTerm(slice int, old, next *digestTerm, enter int64) {
	if oldest := enter - horizonReachTicks; oldest > c.currentTick {
		c.advanceTo(oldest)
	}
	enter = max(enter, old.enterTick)
	if old.recordHash != 0 && old.leaveTick > enter {
		c.toggleTerm(slice, old.recordHash, old.leaveTick, old.calendarLevel)
		c.toggleTerm(slice, old.recordHash, enter, 0)
	}
	if next.recordHash != 0 {
		c.toggleTerm(slice, next.recordHash, next.enterTick, 0)
		c.toggleTerm(slice, next.recordHash, next.leaveTick, next.calendarLevel)
	}
}

// removeTerm takes a record out of its slice's digest, at all horizons.
func (c *digestCalendar) removeTerm(slice int, tm *digestTerm) {
	if tm.recordHash != 0 {
		c.toggleTerm(slice, tm.recordHash, tm.enterTick, 0)
		c.toggleTerm(slice, tm.recordHash, tm.leaveTick, tm.calendarLevel)
	}
}

// advanceTo applies the scheduled changes up to tick to the digests. It visits each slot at
// most once, however far away tick is.
func (c *digestCalendar) advanceTo(tick int64) {
	if tick <= c.currentTick {
		return
	}
	for l, slots := range c.scheduledChanges {
		if slots == nil {
			continue
		}
		from, to := c.currentTick>>(3*l), tick>>(3*l)
		for n := max(from, to-calendarSlotsPerLevel) + 1; n <= to; n++ {
			slot := &slots[n%calendarSlotsPerLevel]
			for i := range slot {
				c.digestBySlice[i] ^= slot[i]
			}
			*slot = [slicesPerShard]uint64{}
		}
	}
	c.currentTick = tick
}

// keyHash is the hash of k that all nodes agree on.
func keyHash(k *Key) uint64 {
	var kind uint64
	if k.Template {
		kind = 1
	}
	kind = kind<<2 | uint64(familyOf(k.Client.Addr()))
	high, low := wordsOf(k.Client.Addr())
	h := mixHash(mixHash(0, high), low)
	high, low = wordsOf(k.Virtual.Addr())
	h = mixHash(mixHash(h, high), low)
	return mixHash(h, uint64(k.Client.Port())<<32|uint64(k.Virtual.Port())<<16|uint64(k.Protocol)<<8|kind)
}

// mixHash combines the value v with the hash h. The multiplier is 2^64 over the golden ratio.
func mixHash(h, v uint64) uint64 {
	hi, lo := bits.Mul64(h^v^0x9e3779b97f4a7c15, 0x9e3779b97f4a7c15)
	return (hi ^ lo) + v
}
