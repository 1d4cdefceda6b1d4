package conntable

import (
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"
)

const (
	shardBits  = 4
	shardCount = 1 << shardBits

	// expireChunk bounds the entries that Expire handles under one lock.
	expireChunk = 256

	// maxEvictionTries bounds the candidates that a full table examines for one eviction.
	maxEvictionTries = 16

	maxLimit = 1 << 30
)

// An Outcome is the effect of Apply on a record.
type Outcome uint8

// NumOutcomes.
const (
	// Added means that the key was not known.
	Added Outcome = iota
	// Updated means that the key had an older version.
	Updated
	// Same means that the key already has this version.
	Same
	// Stale means that the key has a newer version.
	Stale
	// Late means that the record is past its own deadline.
	Late
	// Full means that the key is new, and no entry could be evicted for it.
	Full
	// InvalidVersion means that the version is higher than MaxClock.
	InvalidVersion
	// Extended means that ApplyLocal only moved the deadline, so there is nothing to announce.
	Extended
	// Ended means that the connection ended after the record was made (see SetKeepEndMarkers).
	Ended
	// NumOutcomes is the number of outcomes.
	NumOutcomes
)

var outcomeNames = [NumOutcomes]string{"added", "updated", "same", "stale", "late", "full", "absurd", "extended", "ended"}

func (o Outcome) String() string { return outcomeNames[o] }

// A Result holds the outcome of Apply and the previous state.
type Result struct {
	Outcome Outcome
	// Queued names the queues that the caller must now put Ref on.
	Queued Queue
	Ref    Ref
	// Prev is set for the outcomes Updated, Same, Stale and Ended.
	Prev Prev
	// Refresh reports that the outcome is Updated, and that the state and the real server are
	// unchanged.
	Refresh bool
}

// Prev is an entry's state before Apply.
type Prev struct {
	Version   Version
	Remaining time.Duration
	State     uint16
	Deleted   bool
	// SameTo reports whether the entry had the same real server as the record.
	SameTo bool
}

// A Table is the mirror. It is safe for concurrent use.
type Table struct {
	// start is the origin of all deadlines. They count monotonic time plus the time suspended.
	start time.Time
	limit int64
	// used counts the entries, including tombstones.
	used       atomic.Int64
	tombstones atomic.Int64
	evictions  atomic.Uint64

	keepEndMarkers atomic.Bool
	// suspended is the sum of the durations passed to NoteSuspend, in nanoseconds.
	suspended atomic.Int64

	clock *Clock
	// lateSlack is the tolerance given to RefuseLate. With 0 no record is refused for its age.
	lateSlack time.Duration
	shards    [shardCount]shard
}

// A shard is a part of the table with its own lock. It holds whole slices of the key space, so
// each slice is under one lock.
type shard struct {
	mu      sync.Mutex
	seed    uint64
	index   index
	entries arena[entry]
	// freeHead is the first free entry. The free entries are linked by entry.chainNext.
	freeHead uint32
	services internTable[service]
	dests    internTable[endpoint]
	attrs    internTable[connAttrs]
	clients  addrPool
	extras   map[uint32]extraFields
	wheel    wheel
	// endWheel is the timer wheel of the end markers (endmarker.go).
	endWheel wheel
	calendar calendar
	// The padding keeps the shards' locks in separate cache lines.
	_ [64]byte
}

// New returns an empty Table for at most limit entries, tombstones included;
// limit is at most 1<<30.
func New(limit int) *Table {
	t := &Table{start: time.Now(), limit: int64(min(limit, maxLimit)), clock: NewClock(0)}
	seed := rand.Uint64()
	for i := range t.shards {
		s := &t.shards[i]
		s.seed = seed
		s.index.init()
		s.services.init(seed)
		s.dests.init(seed)
		s.attrs.init(seed)
	}
	return t
}

// RefuseLate makes Apply refuse a record whose version plus timeout is more than
// slack behind clock. Its sender was frozen, so its remaining time is wrong. slack
// must exceed the error of the directors' wall clocks, because clock follows the
// highest of them. Call RefuseLate before the table is used.
func (t *Table) RefuseLate(clock *Clock, slack time.Duration) { t.clock, t.lateSlack = clock, slack }

// Len returns the number of connections, tombstones not counted.
func (t *Table) Len() int { return int(t.used.Load() - t.tombstones.Load()) }

// Tombstones returns the number of deleted entries still remembered.
func (t *Table) Tombstones() int { return int(t.tombstones.Load()) }

// Limit returns the most entries that the table takes.
func (t *Table) Limit() int { return int(t.limit) }

// Evictions returns how many entries were evicted since New.
func (t *Table) Evictions() uint64 { return t.evictions.Load() }

func (t *Table) elapsed() time.Duration { return t.elapsedAt(time.Now()) }

func (t *Table) elapsedAt(at time.Time) time.Duration {
	return at.Sub(t.start) + time.Duration(t.suspended.Load())
}

// NoteSuspend records that the machine was suspended for d. The monotonic clock stood still
// meanwhile, so all entries have that much less time remaining.
func (t *Table) NoteSuspend(d time.Duration) { t.suspended.Add(int64(d)) }

// Apply merges r. If that changes the entry, Apply puts it on the queues q. The
// table retains r's Seq and PEData, which must not change later. It drops the zones
// of addresses. It stores the remaining time in units of 1/128 s, up to 194 days.
//
// A local update (q has ToPeers) may find its entry still waiting to be announced. The update
// may then inherit the waiting version (see inheritsVersion), and is accepted even if it has
// the same version (Clock.Shared).
//
// In a full table a new key evicts the entry of its shard that expires first, if
// the new one lives longer.
func (t *Table) Apply(r *Record, q Queue) Result { return t.lockAndApply(r, q, 0) }

// CompareAndApply is a conditional Apply, for announcing an entry again. The Outcome is
// Stale if the entry has changed since it was read at version seen.
func (t *Table) CompareAndApply(seen Version, r *Record, q Queue) Result {
	hash := keyHash(&r.Key)
	s, at := t.shardFor(hash)
	s.mu.Lock()
	defer s.mu.Unlock()
	now := t.readClocks()
	p := s.lookupKeyOf(&r.Key)
	id := s.find(&p)
	if id == 0 {
		return Result{Outcome: Stale}
	}
	// Several updates may share a version, so compare the state too.
	if has := s.prevState(id, r, now.elapsed); has.Version != seen || has.State != r.State || !has.SameTo || has.Deleted != r.Deleted {
		return Result{Outcome: Stale}
	}
	return s.apply(t, at, hash, &p, r, q, 0, &now)
}

// ApplyLocal is Apply for local updates, and suppresses needless refreshes. A refresh is
// needless if only the deadline changed, and the peers' copy (version plus timeout) has at
// least half its timeout left. ApplyLocal then moves the deadline, queues nothing and returns
// Extended. The version and the digests do not change.
//
// Records with a timeout below minTimeout are never suppressed. A minTimeout of 0 turns
// suppression off.
func (t *Table) ApplyLocal(r *Record, q Queue, minTimeout time.Duration) Result {
	return t.lockAndApply(r, q, minTimeout)
}

func (t *Table) lockAndApply(r *Record, q Queue, minTimeout time.Duration) Result {
	hash := keyHash(&r.Key)
	shardIndex := shardOf(hash)
	s := &t.shards[shardIndex]
	s.mu.Lock()
	defer s.mu.Unlock()
	now := t.readClocks()
	p := s.lookupKeyOf(&r.Key)
	return s.apply(t, shardIndex, hash, &p, r, q, minTimeout, &now)
}

// A clockReading is one reading of all the table's clocks.
type clockReading struct {
	at time.Time
	// elapsed is the time since Table.start, the scale of deadlines.
	elapsed time.Duration
	// clock is the reading of the clock that makes versions.
	clock uint64
}

func (t *Table) readClocks() clockReading {
	at := time.Now()
	return clockReading{at, t.elapsedAt(at), t.clock.readingAt(at)}
}

// apply merges one record, for Apply, ApplyLocal and their batches. The caller holds s's lock.
func (s *shard) apply(t *Table, shardIndex int32, hash uint64, p *lookupKey, r *Record, q Queue, minTimeout time.Duration, now *clockReading) Result {
	id := s.find(p)
	if id != 0 {
		e := s.entries.at(id)
		if e.isEndMarkerFor(r, now) {
			return Result{Outcome: Ended, Prev: s.prevState(id, r, now.elapsed)}
		}
		// Any live version is newer than that of a found entry. So an expired entry, which
		// Expire is about to drop, would refuse the found entry.
		if e.bits&bitEndMarker != 0 || r.Version.Clock < LiveClock && e.expiresAt(now.elapsed) <= now.elapsed {
			s.dropLingeringTerm(e, int64(now.clock>>horizonBits))
			t.dropEntry(s, id)
			id = 0
		}
	}
	res := Result{Ref: Ref{shardIndex, int32(id)}}
	if id != 0 {
		if minTimeout > 0 && s.suppressRefresh(id, r, minTimeout, now) {
			res.Outcome = Extended
			return res
		}
		res.Prev = s.prevState(id, r, now.elapsed)
		switch c := r.Version.Compare(res.Prev.Version); {
		case c == 0 && q&ToPeers != 0 && s.isUnannounced(s.entries.at(id)):
			// This is a further update under the shared version, which is not announced yet.
		case c == 0:
			res.Outcome = Same
			return res
		case c < 0:
			res.Outcome = Stale
			return res
		}
	}
	switch {
	case r.Version.Clock > MaxClock:
		res.Outcome = InvalidVersion
		return res
	case r.Remaining <= 0 || t.isLate(r, now):
		res.Outcome = Late
		return res
	}
	t.clock.observe(r.Version.Clock, now.at)
	// Round like the entry's deadline, so that the wheel agrees with it.
	deadline := (now.elapsed + min(r.Remaining, maxRemaining)).Truncate(deadlineTick)
	if id != 0 {
		s.updateEntry(t, id, hash, r, q, deadline, now.elapsed)
		res.Outcome = Updated
		res.Refresh = res.Prev.SameTo && res.Prev.State == r.State && !res.Prev.Deleted && !r.Deleted
	} else {
		if !t.reserveEntry(s, deadline, now.elapsed) {
			res.Outcome = Full
			return res
		}
		id = s.insertRecord(t, p, hash, r, deadline)
		res.Outcome, res.Ref.slot = Added, int32(id)
	}
	res.Queued = s.entries.at(id).enqueue(q)
	return res
}

// suppressRefresh extends entry id to r's deadline if r need not be announced (see
// ApplyLocal). It reports whether it did.
func (s *shard) suppressRefresh(id uint32, r *Record, minTimeout time.Duration, now *clockReading) bool {
	e := s.entries.at(id)
	if r.Timeout < minTimeout || e.clock < LiveClock || e.expiresAt(now.elapsed) <= now.elapsed || !s.differsOnlyInDeadline(id, e, r) {
		return false
	}
	age := time.Duration(int64(now.clock-e.clock)) * time.Microsecond
	// The last record may have announced less than its full timeout. The peers'
	// deadline is then no later than this table's.
	if min(s.attrs.at(e.attrs).timeout-age, e.expiresAt(now.elapsed)-now.elapsed) < r.Timeout/2 {
		return false
	}
	s.extendDeadline(e, r.Remaining, now.elapsed)
	e.cookie = r.Cookie
	return true
}

// differsOnlyInDeadline reports whether r and the live entry id are from the same node and differ
// only in their deadline. r may also have a longer timeout, unless it is a
// template: the peers' kernels keep a template's timeout.
func (s *shard) differsOnlyInDeadline(id uint32, e *entry, r *Record) bool {
	m := s.attrs.at(e.attrs)
	if m.node != r.Version.Node || m.deleted || r.Deleted || m.state != r.State || m.flags&^FlagRestored != r.Flags || m.fwmark != r.FWMark ||
		m.timeout > r.Timeout || m.timeout < r.Timeout && r.Template {
		return false
	}
	if dest := endpointOf(r.Dest); *s.dests.at(e.dest) != dest {
		return false
	}
	var x extraFields
	if e.bits&bitExtra != 0 {
		x = s.extras[id]
	}
	return x.matches(r)
}

// Delete turns the entry of k into a tombstone with version v, by the rules of
// Apply. The Outcome is Late if there is no live entry.
func (t *Table) Delete(k Key, v Version, q Queue) Result { return t.makeTombstone(&k, nil, v, q) }

// DeleteIf is a conditional Delete. The Outcome is also Late if the entry no longer
// has the version of seen.
func (t *Table) DeleteIf(seen *Record, v Version, q Queue) Result {
	return t.makeTombstone(&seen.Key, &seen.Version, v, q)
}

func (t *Table) makeTombstone(k *Key, seen *Version, v Version, q Queue) Result {
	hash := keyHash(k)
	s, at := t.shardFor(hash)
	s.mu.Lock()
	defer s.mu.Unlock()
	now := t.readClocks()
	p := s.lookupKeyOf(k)
	var r Record
	if id := s.find(&p); id == 0 || !s.readRecord(id, &r, now.elapsed) || r.Deleted || seen != nil && r.Version != *seen {
		return Result{Outcome: Late}
	}
	r.Version, r.Deleted = v, true
	r.Seq, r.PEName, r.PEData = nil, "", nil
	// Version plus timeout must equal the entry's deadline. Timeouts are whole
	// seconds on the wire.
	r.Timeout = r.Remaining + time.Second - 1
	if v.Clock >= LiveClock {
		r.Timeout += time.Duration(now.clock-min(v.Clock, now.clock)) * time.Microsecond
	}
	r.Timeout = r.Timeout.Truncate(time.Second)
	return s.apply(t, at, hash, &p, &r, q, 0, &now)
}

// Extend moves the deadline of k to remaining from now, if that is later. Like a suppressed
// refresh in ApplyLocal, it keeps the version and queues nothing. It reports whether k is a
// live connection.
func (t *Table) Extend(k Key, remaining time.Duration) bool {
	s, _ := t.shardFor(keyHash(&k))
	s.mu.Lock()
	defer s.mu.Unlock()
	now := t.elapsed()
	p := s.lookupKeyOf(&k)
	id := s.find(&p)
	if id == 0 {
		return false
	}
	e := s.entries.at(id)
	if until := e.expiresAt(now); until <= now || e.isDeleted() {
		return false
	}
	s.extendDeadline(e, remaining, now)
	return true
}

// extendDeadline moves e's deadline to remaining from now, if that is later. The wheel
// notices at the old deadline. A packet was seen, so extend clears FlagRestored.
func (s *shard) extendDeadline(e *entry, remaining, now time.Duration) {
	e.deadline = toDeadlineTicks(max(e.expiresAt(now), now+min(remaining, maxRemaining)))
	if m := *s.attrs.at(e.attrs); m.flags&FlagRestored != 0 {
		m.flags &^= FlagRestored
		s.attrs.replace(&e.attrs, &m)
	}
}

// isLate reports whether RefuseLate refuses r.
func (t *Table) isLate(r *Record, now *clockReading) bool {
	return t.lateSlack > 0 && r.Version.Clock >= LiveClock &&
		now.clock > r.Version.Clock+uint64(max(0, r.Timeout+t.lateSlack)/time.Microsecond)
}

// prevState returns the state of entry id before r is merged into it.
func (s *shard) prevState(id uint32, r *Record, now time.Duration) Prev {
	e := s.entries.at(id)
	m := s.attrs.at(e.attrs)
	dest := endpointOf(r.Dest)
	return Prev{Version{e.clock, m.node}, e.expiresAt(now) - now, m.state, e.isDeleted(), *s.dests.at(e.dest) == dest}
}

// updateEntry overwrites entry id with the newer record r.
func (s *shard) updateEntry(t *Table, id uint32, hash uint64, r *Record, q Queue, deadline, now time.Duration) {
	e := s.entries.at(id)
	m := s.attrs.at(e.attrs)
	old := termOf(hash, Version{e.clock, m.node}, m.timeout)
	v := r.Version
	if q&ToPeers != 0 && s.inheritsVersion(e, r.Version) {
		v.Clock = e.clock
	}
	dest, attrs := endpointOf(r.Dest), attrsOf(r, v)
	attrs.endMarkerLife = s.endMarkerLife(e, r, deadline, now)
	s.dests.replace(&e.dest, &dest)
	s.attrs.replace(&e.attrs, &attrs)
	e.clock, e.deadline = v.Clock, toDeadlineTicks(deadline)
	s.storeExtras(t, id, e, r)
	s.wheel.ensureDueBy(&s.entries, id, deadline)
	s.updateDigests(hash, &old, v, r.Timeout)
}

// inheritsVersion reports whether an update with version v should inherit the version of the
// unannounced entry e. That is so if v falls into the next horizon tick.
//
// The peers never see the waiting state. At a horizon between the two versions our
// digest would have it and theirs would not. If the new state takes the older
// version, which nobody has seen, both digests have the new state. This is safe:
// the versions are less than a tick apart, and a third version between them would
// come from a node that knew neither.
func (s *shard) inheritsVersion(e *entry, v Version) bool {
	return s.isUnannounced(e) && s.attrs.at(e.attrs).node == v.Node &&
		v.Clock>>horizonBits != e.clock>>horizonBits && v.Clock-e.clock < HorizonTick
}

// isUnannounced reports whether e is a local update that no peer can have seen yet.
func (s *shard) isUnannounced(e *entry) bool {
	return e.queues&ToPeers != 0 && e.bits&bitWalked == 0 && e.clock >= LiveClock
}

// insertRecord creates an entry for r. The table must have no entry with the key p.
func (s *shard) insertRecord(t *Table, p *lookupKey, hash uint64, r *Record, deadline time.Duration) uint32 {
	id, e := s.allocEntry(&r.Key, p)
	dest, attrs := endpointOf(r.Dest), attrsOf(r, r.Version)
	e.dest, e.attrs = s.dests.acquire(&dest), s.attrs.acquire(&attrs)
	e.clock, e.deadline = r.Version.Clock, toDeadlineTicks(deadline)
	s.storeExtras(t, id, e, r)
	s.wheel.add(&s.entries, id, deadline)
	s.updateDigests(hash, &digestTerm{}, r.Version, r.Timeout)
	return id
}

// storeExtras stores r's extras, cookie and deleted flag in e.
func (s *shard) storeExtras(t *Table, id uint32, e *entry, r *Record) {
	s.setExtra(id, e, r)
	e.cookie = r.Cookie
	if r.Deleted == e.isDeleted() {
		return
	}
	e.bits ^= bitDeleted
	if r.Deleted {
		t.tombstones.Add(1)
	} else {
		t.tombstones.Add(-1)
	}
}

// updateDigests replaces the term old in the digests with the term of version v.
func (s *shard) updateDigests(hash uint64, old *digestTerm, v Version, timeout time.Duration) {
	if v.Clock < LiveClock {
		// Found versions are in no digest, and the old version is lower still.
		return
	}
	next := termOf(hash, v, timeout)
	s.calendar.replace(sliceInShard(hash), old, &next, enterTickOf(v))
}

// MarkRestored sets FlagRestored on the entry of k if it still has version v, and
// forgets its cookie. The version and the digests do not change.
func (t *Table) MarkRestored(k Key, v Version) {
	s, _ := t.shardFor(keyHash(&k))
	s.mu.Lock()
	defer s.mu.Unlock()
	p := s.lookupKeyOf(&k)
	id := s.find(&p)
	if id == 0 {
		return
	}
	e := s.entries.at(id)
	if m := *s.attrs.at(e.attrs); !m.deleted && v == (Version{e.clock, m.node}) {
		m.flags |= FlagRestored
		s.attrs.replace(&e.attrs, &m)
		e.cookie = 0
	}
}

// Lookup copies the unexpired entry or tombstone of k to r, and reports whether
// there is one.
func (t *Table) Lookup(k Key, r *Record) bool {
	s, _ := t.shardFor(keyHash(&k))
	s.mu.Lock()
	defer s.mu.Unlock()
	p := s.lookupKeyOf(&k)
	id := s.find(&p)
	return id != 0 && s.readRecord(id, r, t.elapsed())
}

func (t *Table) shardFor(hash uint64) (*shard, int32) {
	at := shardOf(hash)
	return &t.shards[at], at
}

func shardOf(hash uint64) int32 { return int32(hash>>(64-sliceBits)) % shardCount }

// sliceInShard returns the index of a key's slice within its shard.
func sliceInShard(hash uint64) int { return int(hash>>(64-sliceBits)) / shardCount }

// OwnedCounts counts the connections whose newest record is from one node, in the classes that
// real servers count.
type OwnedCounts struct {
	Active, Inactive, Templates int
}

// CountOwned counts the connections whose version is from node. It excludes tombstones, and
// found entries that a sync message created (FlagSync). It reads no entries, only the
// reference counts of a few hundred shared values at most.
func (t *Table) CountOwned(node NodeID) OwnedCounts {
	var o OwnedCounts
	for i := range t.shards {
		t.shards[i].countOwned(node, &o)
	}
	return o
}

func (s *shard) countOwned(node NodeID, o *OwnedCounts) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := range s.attrs.values {
		h := &s.attrs.values[i]
		m := &h.value
		switch {
		case h.refs == 0 || m.node != node || m.deleted || m.flags&FlagSync != 0:
		case m.flags&FlagTemplate != 0:
			o.Templates += int(h.refs)
		case m.flags&FlagInactive != 0:
			o.Inactive += int(h.refs)
		default:
			o.Active += int(h.refs)
		}
	}
}
