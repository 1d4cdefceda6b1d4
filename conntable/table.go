package conntable

import (
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"
)

const (
	shardIndexBits = 4
	shardCount     = 1 << shardIndexBits

	// maxExpiriesPerLock bounds the entries that Expire handles under one lock.
	maxExpiriesPerLock = 256

	// maxEvictionTries bounds the candidates that a full table examines for one eviction.
	maxEvictionTries = 16

	maxTableEntries = 1 << 30
)

// An Outcome is what Table.Apply did with a record: it stored it, or ignored it for some
// reason.
type Outcome uint8

// The outcomes of Apply.
const (
	// Added means that the record was stored in a new entry, because its key was not known.
	Added Outcome = iota
	// Updated means that the record replaced an older version of its key.
	Updated
	// Same means that the record was ignored, because the table already has this version.
	Same
	// Stale means that the record was ignored, because the table has a newer version.
	Stale
	// Late means that the record was ignored, because it had expired before it arrived.
	Late
	// Full means that the record was refused: its key is new, the table is full, and no entry
	// could be evicted.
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

// A Result describes what Table.Apply did with a record, and what the entry held before.
type Result struct {
	Outcome Outcome
	// Queued has the queues that the entry has newly joined. The table only notes that; the
	// caller must append Ref to each of them.
	Queued Queue
	Ref    Ref
	// Prev is the entry's state before the call. It is set for the outcomes Updated, Same,
	// Stale and Ended.
	Prev Prev
	// Refresh reports that the outcome is Updated, and that the state and the real server are
	// unchanged.
	Refresh bool
	// Withheld reports that ApplyAllExcept left the record to its caller. The outcome is then
	// Stale.
	Withheld bool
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

// A Table is the mirror: this node's copy of the connections of all directors. It is safe for
// concurrent use.
type Table struct {
	// createdAt is the origin of all deadlines. They count monotonic time since then, plus the
	// time for which the machine was suspended.
	createdAt  time.Time
	maxEntries int64
	// entryCount counts the entries, including tombstones.
	entryCount     atomic.Int64
	tombstoneCount atomic.Int64
	evictions      atomic.Uint64

	keepEndMarkers atomic.Bool
	// suspendedNanos is the total time for which the machine was suspended (see NoteSuspend).
	suspendedNanos atomic.Int64

	clock *Clock
	// lateRecordSlack is how long after its version plus its timeout a record is still
	// accepted (see RefuseLate). With 0 no record is refused for its age.
	lateRecordSlack time.Duration
	shards          [shardCount]shard
}

// A shard is a part of the table with its own lock. It holds whole slices of the key space, so
// each slice is under one lock.
type shard struct {
	mu       sync.Mutex
	hashSeed uint64
	index    hashIndex
	entries  arena[entry]
	// firstFreeID is the first free entry. The free entries are linked by entry.chainNext.
	firstFreeID     uint32
	services        internTable[service]
	dests           internTable[endpoint]
	attrs           internTable[connAttrs]
	ipv6Clients     ipv6AddrPool
	extraFieldsByID map[uint32]extraFields
	// Each priority has its own wheel, so that a full table finds the entry to evict (evict.go).
	wheels        [numPriorities]timerWheel
	onUndelivered func(Record, Queue)
	digests       digestCalendar
	// The padding keeps the shards' locks in separate cache lines.
	_ [64]byte
}

// New returns an empty Table for at most limit entries, tombstones included;
// limit is at most 1<<30.
func New(limit int) *Table {
	t := &Table{createdAt: time.Now(), maxEntries: int64(min(limit, maxTableEntries)), clock: NewClock(0)}
	seed := rand.Uint64()
	for i := range t.shards {
		s := &t.shards[i]
		s.hashSeed = seed
		s.onUndelivered = func(Record, Queue) {}
		s.index.init()
		s.services.init(seed)
		s.dests.init(seed)
		s.attrs.init(seed)
	}
	return t
}

// RefuseLate makes Apply refuse a record that should have expired long ago: one whose version
// plus timeout is more than slack behind clock. Its sender must have stalled before sending
// it, so its remaining time is wrong. slack must exceed the error of the directors' wall
// clocks, because clock follows the highest of them. Call RefuseLate before the table is used.
func (t *Table) RefuseLate(clock *Clock, slack time.Duration) {
	t.clock, t.lateRecordSlack = clock, slack
}

// Len returns the number of connections, tombstones not counted.
func (t *Table) Len() int { return int(t.entryCount.Load() - t.tombstoneCount.Load()) }

// Tombstones returns the number of deleted entries still remembered.
func (t *Table) Tombstones() int { return int(t.tombstoneCount.Load()) }

// Limit returns the most entries that the table takes.
func (t *Table) Limit() int { return int(t.maxEntries) }

// Evictions returns how many entries were evicted since New.
func (t *Table) Evictions() uint64 { return t.evictions.Load() }

// age reads only the monotonic clock, which costs half as much as time.Now.
func (t *Table) age() time.Duration {
	return time.Since(t.createdAt) + time.Duration(t.suspendedNanos.Load())
}

func (t *Table) ageAt(at time.Time) time.Duration {
	return at.Sub(t.createdAt) + time.Duration(t.suspendedNanos.Load())
}

// NoteSuspend records that the machine was suspended for d. The monotonic clock stood still
// meanwhile, so all entries have that much less time remaining.
func (t *Table) NoteSuspend(d time.Duration) { t.suspendedNanos.Add(int64(d)) }

// Apply stores r unless the table has the same or a newer version of its key. If that changes
// the entry, Apply puts it on the queues q. The table retains r's Seq and PEData, which must
// not change later. It drops the zones of addresses. It stores the remaining time in units of
// 1/128 s, up to 194 days.
//
// A local update (q has ToPeers) may find its entry still waiting to be announced. The update
// may then inherit the waiting version (see shouldKeepUnannouncedVersion), and is accepted
// even if it has the same version (Clock.Shared).
//
// In a full table a new key evicts a less important entry of its shard (see the package comment).
func (t *Table) Apply(r *Record, q Queue) Result { return t.ApplyLocal(r, q, 0) }

// CompareAndApply is a conditional Apply, for announcing an entry again. The Outcome is
// Stale if the entry has changed since it was read at version seen.
func (t *Table) CompareAndApply(seen Version, r *Record, q Queue) Result {
	hash := keyHash(&r.Key)
	s, at := t.shardFor(hash)
	s.mu.Lock()
	defer s.mu.Unlock()
	now := t.Now()
	p := s.lookupKeyOf(&r.Key)
	e, _ := s.findEntry(&p)
	if e == nil {
		return Result{Outcome: Stale}
	}
	// Several updates may share a version, so compare the state too.
	var has Prev
	s.readPrev(e, r, now.tableAge, &has)
	if has.Version != seen || has.State != r.State || !has.SameTo || has.Deleted != r.Deleted {
		return Result{Outcome: Stale}
	}
	return s.applyOne(t, at, hash, &p, r, &merge{queues: q, now: &now})
}

// ApplyLocal is Apply for local updates, and suppresses needless refreshes. A refresh is
// needless if only the deadline changed, and the peers' copy (version plus timeout) has at
// least half its timeout left. ApplyLocal then moves the deadline, queues nothing and returns
// Extended. The version and the digests do not change.
//
// Records with a timeout below minTimeout are never suppressed. A minTimeout of 0 turns
// suppression off.
func (t *Table) ApplyLocal(r *Record, q Queue, minTimeout time.Duration) Result {
	var res Result
	now := t.Now()
	t.ApplyLocalAt(&now, r, q, minTimeout, &res)
	return res
}

// ApplyLocalAt is ApplyLocal with the clocks as they were at now, which must not precede the
// update. It stores the result in res.
func (t *Table) ApplyLocalAt(now *Moment, r *Record, q Queue, minTimeout time.Duration, res *Result) {
	hash := keyHash(&r.Key)
	s, at := t.shardFor(hash)
	var p lookupKey
	*res = Result{}
	s.mu.Lock()
	s.setLookupKey(&p, &r.Key)
	s.applyRecord(t, at, hash, &p, r, &merge{queues: q, minTimeout: minTimeout, now: now}, res)
	s.mu.Unlock()
}

// A merge holds what is the same for all records of one call.
type merge struct {
	queues Queue
	// minTimeout is the argument of ApplyLocal, or 0.
	minTimeout time.Duration
	// exceptNode is the argument of ApplyAllExcept, or 0.
	exceptNode NodeID
	now        *Moment
}

func (s *shard) applyOne(t *Table, shardIndex int32, hash uint64, p *lookupKey, r *Record, m *merge) (res Result) {
	s.applyRecord(t, shardIndex, hash, p, r, m, &res)
	return res
}

// applyRecord merges one record, for Apply, ApplyLocal and their batches. It fills in res,
// which must be zero. The caller holds s's lock.
func (s *shard) applyRecord(t *Table, shardIndex int32, hash uint64, p *lookupKey, r *Record, m *merge, res *Result) {
	q, now := m.queues, m.now
	e, id := s.findEntry(p)
	if id != 0 {
		if m.exceptNode != 0 && !e.isDeleted() && s.attrs.at(e.attrsID).versionNode == m.exceptNode {
			res.Outcome, res.Withheld = Stale, true
			return
		}
		if e.flagBits&bitEndMarker != 0 && e.isEndMarkerFor(r, now) {
			res.Outcome = Ended
			s.readPrev(e, r, now.tableAge, &res.Prev)
			return
		}
		// The version of an entry that was read from the kernel's table (below LiveClock) is
		// older than that of any reported update. An expired entry that Expire has not dropped
		// yet would refuse such a record, so it is dropped now.
		if e.flagBits&bitEndMarker != 0 || r.Version.Clock < LiveClock && e.expiresAt(now.tableAge) <= now.tableAge {
			s.removeExpiredFromDigests(e, int64(now.versionClock>>horizonTickBits))
			t.dropEntry(s, id)
			id = 0
		}
	}
	res.Ref = Ref{shardIndex, int32(id)}
	if id != 0 {
		if m.minTimeout > 0 && s.suppressRefresh(e, id, r, m.minTimeout, now) {
			res.Outcome = Extended
			return
		}
		s.readPrev(e, r, now.tableAge, &res.Prev)
		switch c := r.Version.Compare(res.Prev.Version); {
		case c == 0 && q&ToPeers != 0 && s.isUnannounced(e):
			// Local updates share one version until they are announced (Clock.Shared). So this
			// is no duplicate, but a further update.
		case c == 0:
			res.Outcome = Same
			return
		case c < 0:
			res.Outcome = Stale
			return
		}
	}
	switch {
	case r.Version.Clock > MaxClock:
		res.Outcome = InvalidVersion
		return
	case r.Remaining <= 0 || t.isLate(r, now):
		res.Outcome = Late
		return
	}
	if r.Version.Clock > t.clock.highestReading.Load() {
		t.clock.observe(r.Version.Clock, now.wallTime)
	}
	// Round as entry.deadline does, so that the timer wheel and the entry agree on the time of
	// expiry.
	deadline := (now.tableAge + min(r.Remaining, maxRemainingTime)) / deadlineUnit * deadlineUnit
	if id != 0 {
		s.updateEntry(t, e, id, hash, r, q, deadline, &res.Prev, now.tableAge)
		res.Outcome = Updated
		res.Refresh = res.Prev.SameTo && res.Prev.State == r.State && !res.Prev.Deleted && !r.Deleted
	} else {
		if !t.reserveEntry(s, r, deadline, now.tableAge) {
			s.onUndelivered(*r, q)
			res.Outcome = Full
			return
		}
		e, id = s.insertRecord(t, p, hash, r, deadline)
		res.Outcome, res.Ref.entryID = Added, int32(id)
	}
	res.Queued = e.enqueue(q)
}

// suppressRefresh extends entry id to r's deadline if r need not be announced (see
// ApplyLocal). It reports whether it did.
func (s *shard) suppressRefresh(e *entry, id uint32, r *Record, minTimeout time.Duration, now *Moment) bool {
	if r.Timeout < minTimeout || e.versionClock < LiveClock || e.expiresAt(now.tableAge) <= now.tableAge || !s.differsOnlyInDeadline(id, e, r) {
		return false
	}
	age := time.Duration(int64(now.versionClock-e.versionClock)) * time.Microsecond
	// The last announced record may have had less than its full timeout remaining. The peers'
	// copy then expires no later than this entry, so the earlier of both times counts.
	if min(s.attrs.at(e.attrsID).timeout-age, e.expiresAt(now.tableAge)-now.tableAge) < r.Timeout/2 {
		return false
	}
	s.extendDeadline(e, r.Remaining, now.tableAge)
	e.cookie = r.Cookie
	return true
}

// differsOnlyInDeadline reports whether r and the live entry id are from the same node and differ
// only in their deadline. r may also have a longer timeout, unless it is a
// template: the peers' kernels keep a template's timeout.
func (s *shard) differsOnlyInDeadline(id uint32, e *entry, r *Record) bool {
	m := s.attrs.at(e.attrsID)
	hasSameAttrs := m.versionNode == r.Version.Node && m.state == r.State && m.flags&^FlagRestored == r.Flags && m.fwmark == r.FWMark
	isTimeoutAllowed := m.timeout == r.Timeout || m.timeout < r.Timeout && !r.Template
	if m.deleted || r.Deleted || !hasSameAttrs || !isTimeoutAllowed {
		return false
	}
	if dest := endpointOf(&r.Dest); *s.dests.at(e.destID) != dest {
		return false
	}
	var x extraFields
	if e.flagBits&bitHasExtraFields != 0 {
		x = s.extraFieldsByID[id]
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
	now := t.Now()
	p := s.lookupKeyOf(k)
	var r Record
	e, id := s.findEntry(&p)
	isLive := e != nil && s.readRecord(e, id, &r, now.tableAge) && !r.Deleted
	hasChanged := seen != nil && r.Version != *seen
	if !isLive || hasChanged {
		return Result{Outcome: Late}
	}
	r.Version, r.Deleted = v, true
	r.Seq = nil
	r.PEName = ""
	r.PEData = nil
	// Version plus timeout must equal the entry's deadline. Timeouts are whole
	// seconds on the wire.
	r.Timeout = r.Remaining + time.Second - 1
	if v.Clock >= LiveClock {
		r.Timeout += time.Duration(now.versionClock-min(v.Clock, now.versionClock)) * time.Microsecond
	}
	r.Timeout = r.Timeout.Truncate(time.Second)
	return s.applyOne(t, at, hash, &p, &r, &merge{queues: q, now: &now})
}

// Extend moves the deadline of k to remaining from now, if that is later. Like a suppressed
// refresh in ApplyLocal, it keeps the version and queues nothing. It reports whether k is a
// live connection.
func (t *Table) Extend(k Key, remaining time.Duration) bool {
	s, _ := t.shardFor(keyHash(&k))
	s.mu.Lock()
	defer s.mu.Unlock()
	now := t.age()
	p := s.lookupKeyOf(&k)
	e, _ := s.findEntry(&p)
	if e == nil {
		return false
	}
	if until := e.expiresAt(now); until <= now || e.isDeleted() {
		return false
	}
	s.extendDeadline(e, remaining, now)
	return true
}

// extendDeadline moves e's deadline to remaining from now, if that is later. The entry stays
// in its slot of the timer wheel, and is moved when that is due. A packet was seen, so
// extendDeadline also clears FlagRestored.
func (s *shard) extendDeadline(e *entry, remaining, now time.Duration) {
	e.deadline = toDeadlineUnits(max(e.expiresAt(now), now+min(remaining, maxRemainingTime)))
	if m := *s.attrs.at(e.attrsID); m.flags&FlagRestored != 0 {
		m.flags &^= FlagRestored
		s.attrs.replace(&e.attrsID, &m)
	}
}

// isLate reports whether r should have expired more than lateRecordSlack ago, going by its
// version and timeout.
func (t *Table) isLate(r *Record, now *Moment) bool {
	return t.lateRecordSlack > 0 && r.Version.Clock >= LiveClock &&
		now.versionClock > r.Version.Clock+toMicros(r.Timeout+t.lateRecordSlack)
}

// readPrev copies to prev the state of e, before r is merged into it.
func (s *shard) readPrev(e *entry, r *Record, now time.Duration, prev *Prev) {
	m := s.attrs.at(e.attrsID)
	prev.Version, prev.Remaining = Version{e.versionClock, m.versionNode}, e.expiresAt(now)-now
	prev.State = m.state
	prev.Deleted = e.isDeleted()
	prev.SameTo = *s.dests.at(e.destID) == endpointOf(&r.Dest)
}

// updateEntry overwrites entry id, whose state is prev, with the newer record r.
func (s *shard) updateEntry(t *Table, e *entry, id uint32, hash uint64, r *Record, q Queue, deadline time.Duration, prev *Prev, now time.Duration) {
	m := s.attrs.at(e.attrsID)
	old := digestTermOf(hash, Version{e.versionClock, m.versionNode}, m.timeout)
	v := r.Version
	if q&ToPeers != 0 && s.shouldKeepUnannouncedVersion(e, r.Version) {
		v.Clock = e.versionClock
	}
	if !prev.SameTo {
		dest := endpointOf(&r.Dest)
		s.dests.replace(&e.destID, &dest)
	}
	attrs := attrsOf(r, v)
	attrs.endMarkerLifetime = s.endMarkerLifetime(e, r, deadline, now)
	if wheel := &s.wheels[attrs.priority]; attrs.priority == m.priority {
		wheel.ensureDueBy(&s.entries, e, id, deadline)
	} else {
		s.wheelOf(e).remove(&s.entries, e)
		wheel.add(&s.entries, e, id, deadline)
	}
	s.attrs.replace(&e.attrsID, &attrs)
	e.versionClock, e.deadline = v.Clock, toDeadlineUnits(deadline)
	s.storeExtrasAndFlags(t, id, e, r)
	s.updateDigests(hash, &old, v, r.Timeout)
}

// shouldKeepUnannouncedVersion reports whether a local update with version v should take the
// version of entry e instead. It should if e is not announced yet, and v is less than a
// horizon tick newer but falls into the next tick.
//
// The peers never see e's present state. At a horizon between the two versions our digest
// would have that state and theirs would not. If the new state takes the older version, which
// nobody has seen, both digests have the new state. This is safe: the versions are less than a
// tick apart, and a third version between them would come from a node that knew neither.
func (s *shard) shouldKeepUnannouncedVersion(e *entry, v Version) bool {
	return s.isUnannounced(e) && s.attrs.at(e.attrsID).versionNode == v.Node &&
		v.Clock>>horizonTickBits != e.versionClock>>horizonTickBits && v.Clock-e.versionClock < HorizonTick
}

// isUnannounced reports whether e is a local update that no peer can have seen yet.
func (s *shard) isUnannounced(e *entry) bool {
	return e.queues&ToPeers != 0 && e.flagBits&bitSeenByWalk == 0 && e.versionClock >= LiveClock
}

// insertRecord creates an entry for r. The table must have no entry with the key p.
func (s *shard) insertRecord(t *Table, p *lookupKey, hash uint64, r *Record, deadline time.Duration) (*entry, uint32) {
	id, e := s.allocEntry(&r.Key, p)
	dest, attrs := endpointOf(&r.Dest), attrsOf(r, r.Version)
	e.destID, e.attrsID = s.dests.acquire(&dest), s.attrs.acquire(&attrs)
	e.versionClock, e.deadline = r.Version.Clock, toDeadlineUnits(deadline)
	s.storeExtrasAndFlags(t, id, e, r)
	s.wheels[attrs.priority].add(&s.entries, e, id, deadline)
	s.updateDigests(hash, &digestTerm{}, r.Version, r.Timeout)
	return e, id
}

// storeExtrasAndFlags stores r's sequence numbers, persistence data, cookie and deleted flag
// in e, and keeps the count of tombstones.
func (s *shard) storeExtrasAndFlags(t *Table, id uint32, e *entry, r *Record) {
	if r.hasExtraFields() || e.flagBits&bitHasExtraFields != 0 {
		s.setExtraFields(id, e, r)
	}
	e.cookie = r.Cookie
	if r.Deleted == e.isDeleted() {
		return
	}
	e.flagBits ^= bitDeleted
	if r.Deleted {
		t.tombstoneCount.Add(1)
	} else {
		t.tombstoneCount.Add(-1)
	}
}

// updateDigests takes a key's previous record (old) out of the digests, and puts in the new
// one with version v.
func (s *shard) updateDigests(hash uint64, old *digestTerm, v Version, timeout time.Duration) {
	if v.Clock < LiveClock {
		// Entries that were read from the kernel's table (below LiveClock) are in no digest.
		// Nor is the replaced record, whose version is lower still.
		return
	}
	next := digestTermOf(hash, v, timeout)
	s.digests.replaceTerm(sliceInShard(hash), old, &next, digestEnterTickOf(v))
}

// MarkRestored sets FlagRestored on the entry of k if it still has version v, and
// forgets its cookie. The version and the digests do not change.
func (t *Table) MarkRestored(k Key, v Version) {
	s, _ := t.shardFor(keyHash(&k))
	s.mu.Lock()
	defer s.mu.Unlock()
	p := s.lookupKeyOf(&k)
	e, _ := s.findEntry(&p)
	if e == nil {
		return
	}
	if m := *s.attrs.at(e.attrsID); !m.deleted && v == (Version{e.versionClock, m.versionNode}) {
		m.flags |= FlagRestored
		s.attrs.replace(&e.attrsID, &m)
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
	e, id := s.findEntry(&p)
	return e != nil && s.readRecord(e, id, r, t.age())
}

func (t *Table) shardFor(hash uint64) (*shard, int32) {
	at := shardOf(hash)
	return &t.shards[at], at
}

func shardOf(hash uint64) int32 { return int32(hash >> (64 - sliceIndexBits) % shardCount) }

// sliceInShard returns the index of a key's slice within its shard.
func sliceInShard(hash uint64) int { return int(hash >> (64 - sliceIndexBits) / shardCount) }

// OwnedCounts counts the connections whose newest record is from one node. Its classes are
// those of IPVS's counters for a real server.
type OwnedCounts struct {
	Active, Inactive, Templates int
}

// CountOwned counts the connections whose newest record was made by node. It excludes
// tombstones, and entries that a sync message created in that node's kernel (FlagSync). It is
// cheap: it reads no entries, only the reference counts of a few hundred shared values at
// most.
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
		case h.refCount == 0 || m.versionNode != node || m.deleted || m.flags&FlagSync != 0:
		case m.flags&FlagTemplate != 0:
			o.Templates += int(h.refCount)
		case m.flags&FlagInactive != 0:
			o.Inactive += int(h.refCount)
		default:
			o.Active += int(h.refCount)
		}
	}
}
