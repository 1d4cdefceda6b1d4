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

	// shedTries bounds the candidates that a full table examines for one eviction.
	shedTries = 16

	maxLimit = 1 << 30
)

// A Record is the state of a connection at one version.
type Record struct {
	Connection
	Version   Version
	Remaining time.Duration // from now until the entry expires
	Deleted   bool          // the connection is gone
	Cookie    uint16        // tells this kernel's entries of one key apart; 0: unknown. Peers do not get it
	Moved     bool          // see Table.NoteMove; set by Take and TakeAll only
}

// An Outcome is the effect of Apply on a record.
type Outcome uint8

// NumOutcomes.
const (
	Added          Outcome = iota // the key was not known
	Updated                       // the key had an older version
	Same                          // the key has this version
	Stale                         // the key has a newer version
	Late                          // the record is past its own deadline
	Full                          // the key is new, and no entry could be evicted
	InvalidVersion                // the version is higher than MaxClock
	Extended                      // only the deadline moved; nothing to announce (Hear)
	Ended                         // the connection ended after the record was made (SetKeepEndMarkers)
	NumOutcomes
)

var outcomeNames = [NumOutcomes]string{"added", "updated", "same", "stale", "late", "full", "absurd", "extended", "ended"}

func (o Outcome) String() string { return outcomeNames[o] }

// A Queue is a set of bits, one for each reader of changed entries. The table
// records which queues an entry is on, so an entry that changes again before its
// turn is not queued twice.
type Queue uint8

// Queues.
const (
	ToPeers  Queue = 1 << iota // local updates, to announce
	ToKernel                   // peers' updates, to inject
	ToLegacy                   // local updates, for directors that use the kernel's protocol
)

// A Ref names an entry for Take. It may outlive the entry.
type Ref struct{ shard, slot int32 }

// A Result holds the outcome of Apply and the previous state.
type Result struct {
	Outcome Outcome
	Queued  Queue // the queues that the caller must now put Ref on
	Ref     Ref
	Prev    Prev // for Updated, Same, Stale and Ended
	Refresh bool // Updated, with the same state and real server
}

// Prev is an entry's state before Apply.
type Prev struct {
	Version   Version
	Remaining time.Duration
	State     uint16
	Deleted   bool
	SameTo    bool // it had the record's real server
}

// A Table is the mirror. It is safe for concurrent use.
type Table struct {
	start time.Time // origin of deadlines, which count monotonic time plus slept
	limit int64
	used  atomic.Int64 // entries and tombstones
	tombs atomic.Int64
	shed  atomic.Uint64

	keepEnds atomic.Bool
	slept    atomic.Int64 // a time.Duration, see Slept

	clock  *Clock
	slack  time.Duration // for RefuseLate; 0: off
	shards [shardCount]shard
}

// A shard holds whole slices, so each slice is under one lock.
type shard struct {
	mu       sync.Mutex
	seed     uint64
	index    index
	entries  arena[entry]
	free     uint32 // head of the free entries, linked by entry.chain
	services interned[service]
	dests    interned[endpoint]
	modes    interned[mode]
	clients  addresses
	extras   map[uint32]extra
	wheel    wheel
	ends     wheel // for ended connections (ends.go)
	calendar calendar
	_        [64]byte // keeps the shards' locks in separate cache lines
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
		s.modes.init(seed)
	}
	return t
}

// RefuseLate makes Apply refuse a record whose version plus timeout is more than
// slack behind clock. Its sender was frozen, so its remaining time is wrong. slack
// must exceed the error of the directors' wall clocks, because clock follows the
// highest of them. Call RefuseLate before the table is used.
func (t *Table) RefuseLate(clock *Clock, slack time.Duration) { t.clock, t.slack = clock, slack }

// Len returns the number of connections, tombstones not counted.
func (t *Table) Len() int { return int(t.used.Load() - t.tombs.Load()) }

// Tombstones returns the number of deleted entries still remembered.
func (t *Table) Tombstones() int { return int(t.tombs.Load()) }

// Limit returns the most entries that the table takes.
func (t *Table) Limit() int { return int(t.limit) }

// Evictions returns how many entries were evicted since New.
func (t *Table) Evictions() uint64 { return t.shed.Load() }

func (t *Table) now() time.Duration { return t.since(time.Now()) }

func (t *Table) since(at time.Time) time.Duration {
	return at.Sub(t.start) + time.Duration(t.slept.Load())
}

// NoteSuspend says that the machine was suspended for d. The monotonic clock stood still
// meanwhile, so all entries have that much less remaining.
func (t *Table) NoteSuspend(d time.Duration) { t.slept.Add(int64(d)) }

// Apply merges r. If that changes the entry, Apply puts it on the queues q. The
// table retains r's Seq and PEData, which must not change later. It drops the zones
// of addresses. It stores the remaining time in units of 1/128 s, up to 194 days.
//
// A local update (q has ToPeers) may find its entry still waiting to be announced.
// It may then inherit the waiting version (see keepVersion), and is accepted even
// if it has the same version (Clock.Shared).
//
// In a full table a new key evicts the entry of its shard that expires first, if
// the new one lives longer.
func (t *Table) Apply(r *Record, q Queue) Result { return t.hear(r, q, 0) }

// CompareAndApply is a conditional Apply, for announcing an entry again. The Outcome is
// Stale if the entry has changed since it was read at version seen.
func (t *Table) CompareAndApply(seen Version, r *Record, q Queue) Result {
	hash := keyHash(&r.Key)
	s, at := t.shard(hash)
	s.mu.Lock()
	defer s.mu.Unlock()
	now := t.moment()
	p := s.probe(&r.Key)
	id := s.find(&p)
	if id == 0 {
		return Result{Outcome: Stale}
	}
	// Several updates may share a version, so compare the state too.
	if has := s.prev(id, r, now.since); has.Version != seen || has.State != r.State || !has.SameTo || has.Deleted != r.Deleted {
		return Result{Outcome: Stale}
	}
	return s.apply(t, at, hash, &p, r, q, 0, &now)
}

// ApplyLocal is Apply for local updates, and suppresses needless refreshes. A refresh is
// needless if only the deadline changed, and the peers' copy (version plus timeout)
// has at least half its timeout left. Hear then moves the deadline, queues nothing
// and returns Extended. The version and the digests do not change.
//
// Timeouts below least are never suppressed. A least of 0 turns suppression off.
func (t *Table) ApplyLocal(r *Record, q Queue, least time.Duration) Result {
	return t.hear(r, q, least)
}

func (t *Table) hear(r *Record, q Queue, least time.Duration) Result {
	hash := keyHash(&r.Key)
	at := shardOf(hash)
	s := &t.shards[at]
	s.mu.Lock()
	defer s.mu.Unlock()
	now := t.moment()
	p := s.probe(&r.Key)
	return s.apply(t, at, hash, &p, r, q, least, &now)
}

// A moment is one reading of all the table's clocks.
type moment struct {
	at    time.Time
	since time.Duration // Table.start
	clock uint64        // of versions
}

func (t *Table) moment() moment {
	at := time.Now()
	return moment{at, t.since(at), t.clock.at(at)}
}

// apply merges one record, for Apply, Hear and their batches. The caller holds s's lock.
func (s *shard) apply(t *Table, at int32, hash uint64, p *probe, r *Record, q Queue, least time.Duration, now *moment) Result {
	id := s.find(p)
	if id != 0 {
		e := s.entries.at(id)
		if e.refuses(r, now) {
			return Result{Outcome: Ended, Prev: s.prev(id, r, now.since)}
		}
		// Any version is newer than that of a found entry. So a dead entry, which
		// Expire is about to drop, would keep it out.
		if e.bits&bitEnd != 0 || r.Version.Clock < LiveClock && e.until(now.since) <= now.since {
			s.forget(e, int64(now.clock>>horizonBits))
			t.drop(s, id)
			id = 0
		}
	}
	res := Result{Ref: Ref{at, int32(id)}}
	if id != 0 {
		if least > 0 && s.prolong(id, r, least, now) {
			res.Outcome = Extended
			return res
		}
		res.Prev = s.prev(id, r, now.since)
		switch c := r.Version.Compare(res.Prev.Version); {
		case c == 0 && q&ToPeers != 0 && s.untold(s.entries.at(id)):
			// A further update under the shared version, which is not announced yet.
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
	case r.Remaining <= 0 || t.late(r, now):
		res.Outcome = Late
		return res
	}
	t.clock.observe(r.Version.Clock, now.at)
	// Round like the entry's deadline, so that the wheel agrees with it.
	until := (now.since + min(r.Remaining, maxRemaining)).Truncate(deadlineTick)
	if id != 0 {
		s.update(t, id, hash, r, q, until, now.since)
		res.Outcome = Updated
		res.Refresh = res.Prev.SameTo && res.Prev.State == r.State && !res.Prev.Deleted && !r.Deleted
	} else {
		if !t.room(s, until, now.since) {
			res.Outcome = Full
			return res
		}
		id = s.put(t, p, hash, r, until)
		res.Outcome, res.Ref.slot = Added, int32(id)
	}
	res.Queued = s.entries.at(id).enqueue(q)
	return res
}

// prolong extends entry id to r's deadline if r need not be announced (see Hear).
// It reports whether it did.
func (s *shard) prolong(id uint32, r *Record, least time.Duration, now *moment) bool {
	e := s.entries.at(id)
	if r.Timeout < least || e.clock < LiveClock || e.until(now.since) <= now.since || !s.alike(id, e, r) {
		return false
	}
	age := time.Duration(int64(now.clock-e.clock)) * time.Microsecond
	// The last record may have announced less than its full timeout. The peers'
	// deadline is then no later than this table's.
	if min(s.modes.at(e.mode).timeout-age, e.until(now.since)-now.since) < r.Timeout/2 {
		return false
	}
	s.extend(e, r.Remaining, now.since)
	e.cookie = r.Cookie
	return true
}

// alike reports whether r and the live entry id are from the same node and differ
// only in their deadline. r may also have a longer timeout, unless it is a
// template: the peers' kernels keep a template's timeout.
func (s *shard) alike(id uint32, e *entry, r *Record) bool {
	m := s.modes.at(e.mode)
	if m.node != r.Version.Node || m.deleted || r.Deleted || m.state != r.State || m.flags&^FlagRestored != r.Flags || m.fwmark != r.FWMark ||
		m.timeout > r.Timeout || m.timeout < r.Timeout && r.Template {
		return false
	}
	if dest := endpointOf(r.Dest); *s.dests.at(e.dest) != dest {
		return false
	}
	var x extra
	if e.bits&bitExtra != 0 {
		x = s.extras[id]
	}
	return x.equal(r)
}

// Delete turns the entry of k into a tombstone with version v, by the rules of
// Apply. The Outcome is Late if there is no live entry.
func (t *Table) Delete(k Key, v Version, q Queue) Result { return t.remove(&k, nil, v, q) }

// DeleteIf is a conditional Delete. The Outcome is also Late if the entry no longer
// has the version of seen.
func (t *Table) DeleteIf(seen *Record, v Version, q Queue) Result {
	return t.remove(&seen.Key, &seen.Version, v, q)
}

func (t *Table) remove(k *Key, seen *Version, v Version, q Queue) Result {
	hash := keyHash(k)
	s, at := t.shard(hash)
	s.mu.Lock()
	defer s.mu.Unlock()
	now := t.moment()
	p := s.probe(k)
	var r Record
	if id := s.find(&p); id == 0 || !s.read(id, &r, now.since) || r.Deleted || seen != nil && r.Version != *seen {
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

// Extend moves the deadline of k to remaining from now, if that is later. Like a
// suppressed refresh in Hear, it keeps the version and queues nothing. It reports
// whether k is a live connection.
func (t *Table) Extend(k Key, remaining time.Duration) bool {
	s, _ := t.shard(keyHash(&k))
	s.mu.Lock()
	defer s.mu.Unlock()
	now := t.now()
	p := s.probe(&k)
	id := s.find(&p)
	if id == 0 {
		return false
	}
	e := s.entries.at(id)
	if until := e.until(now); until <= now || e.deleted() {
		return false
	}
	s.extend(e, remaining, now)
	return true
}

// extend moves e's deadline to remaining from now, if that is later. The wheel
// notices at the old deadline. A packet was seen, so extend clears FlagRestored.
func (s *shard) extend(e *entry, remaining, now time.Duration) {
	e.deadline = toTick(max(e.until(now), now+min(remaining, maxRemaining)))
	if m := *s.modes.at(e.mode); m.flags&FlagRestored != 0 {
		m.flags &^= FlagRestored
		s.modes.swap(&e.mode, &m)
	}
}

// enqueue puts e on the queues q, and returns those that it was not yet on.
func (e *entry) enqueue(q Queue) Queue {
	added := q &^ e.queues
	e.queues |= q
	if added&ToPeers != 0 {
		e.bits &^= bitShown
	}
	return added
}

func (t *Table) late(r *Record, now *moment) bool {
	return t.slack > 0 && r.Version.Clock >= LiveClock &&
		now.clock > r.Version.Clock+uint64(max(0, r.Timeout+t.slack)/time.Microsecond)
}

func (s *shard) prev(id uint32, r *Record, now time.Duration) Prev {
	e := s.entries.at(id)
	m := s.modes.at(e.mode)
	dest := endpointOf(r.Dest)
	return Prev{Version{e.clock, m.node}, e.until(now) - now, m.state, e.deleted(), *s.dests.at(e.dest) == dest}
}

// update overwrites entry id with the newer record r.
func (s *shard) update(t *Table, id uint32, hash uint64, r *Record, q Queue, until, now time.Duration) {
	e := s.entries.at(id)
	m := s.modes.at(e.mode)
	old := termOf(hash, Version{e.clock, m.node}, m.timeout)
	v := r.Version
	if q&ToPeers != 0 && s.keepVersion(e, r.Version) {
		v.Clock = e.clock
	}
	dest, mode := endpointOf(r.Dest), modeOf(r, v)
	mode.outlived = s.outlived(e, r, until, now)
	s.dests.swap(&e.dest, &dest)
	s.modes.swap(&e.mode, &mode)
	e.clock, e.deadline = v.Clock, toTick(until)
	s.storeExtras(t, id, e, r)
	s.wheel.set(&s.entries, id, until)
	s.count(hash, &old, v, r.Timeout)
}

// keepVersion reports whether an update with version v should inherit the version
// of the unannounced entry e. It should if v falls into the next horizon tick.
//
// The peers never see the waiting state. At a horizon between the two versions our
// digest would have it and theirs would not. If the new state takes the older
// version, which nobody has seen, both digests have the new state. This is safe:
// the versions are less than a tick apart, and a third version between them would
// come from a node that knew neither.
func (s *shard) keepVersion(e *entry, v Version) bool {
	return s.untold(e) && s.modes.at(e.mode).node == v.Node &&
		v.Clock>>horizonBits != e.clock>>horizonBits && v.Clock-e.clock < HorizonTick
}

// untold reports whether e is a local update that no peer can have seen yet.
func (s *shard) untold(e *entry) bool {
	return e.queues&ToPeers != 0 && e.bits&bitShown == 0 && e.clock >= LiveClock
}

// put creates an entry for r. The probe p must have found none.
func (s *shard) put(t *Table, p *probe, hash uint64, r *Record, until time.Duration) uint32 {
	id, e := s.create(&r.Key, p)
	dest, mode := endpointOf(r.Dest), modeOf(r, r.Version)
	e.dest, e.mode = s.dests.hold(&dest), s.modes.hold(&mode)
	e.clock, e.deadline = r.Version.Clock, toTick(until)
	s.storeExtras(t, id, e, r)
	s.wheel.add(&s.entries, id, until)
	s.count(hash, &term{}, r.Version, r.Timeout)
	return id
}

// storeExtras stores r's extras, cookie and deleted flag in e.
func (s *shard) storeExtras(t *Table, id uint32, e *entry, r *Record) {
	s.setExtra(id, e, r)
	e.cookie = r.Cookie
	if r.Deleted == e.deleted() {
		return
	}
	e.bits ^= bitDeleted
	if r.Deleted {
		t.tombs.Add(1)
	} else {
		t.tombs.Add(-1)
	}
}

// count replaces the term old in the digests with that of version v.
func (s *shard) count(hash uint64, old *term, v Version, timeout time.Duration) {
	if v.Clock < LiveClock {
		return // found versions are in no digest, and old is older still
	}
	now := termOf(hash, v, timeout)
	s.calendar.replace(sliceIn(hash), old, &now, enterOf(v))
}

// Enqueue puts the entry of k on the queues q as Apply does, and reports which
// of them the caller must put ref on.
func (t *Table) Enqueue(k Key, q Queue) (ref Ref, queued Queue) {
	s, at := t.shard(keyHash(&k))
	s.mu.Lock()
	defer s.mu.Unlock()
	p := s.probe(&k)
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
	return s.take(uint32(ref.slot), q, r, t.now())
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
	alive := s.read(id, r, now)
	r.Moved = moved
	return alive
}

// NoteMove marks that the kernel and the table have different real servers for k.
// The next Take from ToKernel sets Record.Moved and clears the mark.
func (t *Table) NoteMove(k Key) {
	s, _ := t.shard(keyHash(&k))
	s.mu.Lock()
	defer s.mu.Unlock()
	p := s.probe(&k)
	if id := s.find(&p); id != 0 {
		s.entries.at(id).bits |= bitMoved
	}
}

// MarkRestored sets FlagRestored on the entry of k if it still has version v, and
// forgets its cookie. The version and the digests do not change.
func (t *Table) MarkRestored(k Key, v Version) {
	s, _ := t.shard(keyHash(&k))
	s.mu.Lock()
	defer s.mu.Unlock()
	p := s.probe(&k)
	id := s.find(&p)
	if id == 0 {
		return
	}
	e := s.entries.at(id)
	if m := *s.modes.at(e.mode); !m.deleted && v == (Version{e.clock, m.node}) {
		m.flags |= FlagRestored
		s.modes.swap(&e.mode, &m)
		e.cookie = 0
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

// Lookup copies the unexpired entry or tombstone of k to r, and reports whether
// there is one.
func (t *Table) Lookup(k Key, r *Record) bool {
	s, _ := t.shard(keyHash(&k))
	s.mu.Lock()
	defer s.mu.Unlock()
	p := s.probe(&k)
	id := s.find(&p)
	return id != 0 && s.read(id, r, t.now())
}

// lingerTicks is by how much a term may outlive its entry.
const lingerTicks = 4

func (t *Table) shard(hash uint64) (*shard, int32) {
	at := shardOf(hash)
	return &t.shards[at], at
}

func shardOf(hash uint64) int32 { return int32(hash>>(64-sliceBits)) % shardCount }

// sliceIn returns the index of a key's slice within its shard.
func sliceIn(hash uint64) int { return int(hash>>(64-sliceBits)) / shardCount }
