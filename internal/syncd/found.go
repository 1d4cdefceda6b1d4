package syncd

import (
	"context"
	"fmt"
	"hash/maphash"
	"sync"
	"sync/atomic"
	"time"

	"saru/conntable"
)

// foundAtOnce is how long the start waits for the scan of the kernel's table.
const foundAtOnce = 2 * time.Second

// finding is the state of the startup scan, which reads the kernel's existing
// entries. Some ten thousand entries are read before the peer session starts.
// Reading /proc takes quadratic time, minutes for a million entries, so the rest of
// a large table is read while mirroring runs. The node is not synced until the scan
// ends.
//
// The kernel may have newer state than a record that a peer or an earlier run
// announced before this start. Such records wait until the scan ends. They are then
// injected if the kernel lacks the entry or has an older one.
type finding struct {
	entries atomic.Int64
	first   chan struct{} // closed after foundAtOnce, or at the end
	all     chan struct{} // closed when the scan has ended and the waiting records are queued
	seed    maphash.Seed
	passed  bool        // foundAtOnce has passed
	telling atomic.Bool // found entries are announced from now on

	mu   sync.Mutex          // guards late, old, and the change of read
	read atomic.Bool         // the scan has ended
	late map[uint64]struct{} // hashes of the found keys, for a scan that outlasts foundAtOnce
	old  []conntable.Key     // found, but the mirror has newer state
}

func newFinding() *finding {
	return &finding{first: make(chan struct{}), all: make(chan struct{}), seed: maphash.MakeSeed()}
}

// warnings says that the table is still being read.
func (f *finding) warnings() []string {
	if f.read.Load() {
		return nil
	}
	return []string{fmt.Sprintf("the kernel's table is still being read, as long as it is: %d entries so far; not synced before that is done", f.entries.Load())}
}

// await waits for ch. It returns false if ctx ends first.
func await(ctx context.Context, ch <-chan struct{}) bool {
	select {
	case <-ch:
		return true
	case <-ctx.Done():
		return false
	}
}

// takeFound runs the startup scan. Found entries get versions older than any
// reported update.
func (e *Engine) takeFound(ctx context.Context) error {
	f := e.finding
	start := time.Now()
	_, err := e.readTable(func() error {
		if !f.passed && time.Since(start) >= foundAtOnce {
			f.passed = true
			e.log.Info("the kernel's table is large; mirroring starts while it is read", "entries", f.entries.Load())
			close(f.first)
		}
		return ctx.Err()
	}, e.foundOne)
	if ctx.Err() != nil {
		return nil
	}
	if err != nil {
		return fmt.Errorf("read the kernel's connections at start: %w", err)
	}
	f.mu.Lock()
	f.read.Store(true)
	f.mu.Unlock()
	if f.passed {
		e.injectHeld()
		e.log.Info("the kernel's table was read", "entries", f.entries.Load(), "after", time.Since(start).Round(time.Millisecond))
	} else {
		close(f.first)
	}
	f.late, f.old = nil, nil
	close(f.all)
	return nil
}

// foundOne merges one entry of the startup scan.
func (e *Engine) foundOne(k *Entry) {
	f := e.finding
	f.entries.Add(1)
	keyCall(&k.Connection)
	f.add(&k.Key)
	var told conntable.Record
	if e.table.Lookup(k.Key, &told) {
		earlier, other, found := e.ofEarlierLife(&told), told.Dest != k.Dest || told.Deleted, recordOfEntry(k)
		switch {
		case earlier && !other:
			e.knowBetter(k, &found, &told)
			return
		case e.isOurs(told.Version):
		case !other && told.State == k.State && (told.Remaining-k.Remaining).Abs() <= refreshSlack:
		case earlier && e.continues(&found, &told), e.usedAfter(&found, &told):
			if e.announces(&k.Connection) {
				e.announceInstead(told.Version, &found)
			}
			return
		default:
			f.addOld(&k.Key)
		}
	}
	q := conntable.Queue(0)
	if f.passed {
		q = e.newsFor()
	}
	if !f.telling.Load() {
		q &^= conntable.ToPeers // see tellFound
	}
	e.take(k, q)
}

func (f *finding) add(k *conntable.Key) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.late == nil {
		f.late = map[uint64]struct{}{}
	}
	// Of two keys with one hash the second may be missed, once in 2^64.
	f.late[maphash.Comparable(f.seed, *k)] = struct{}{}
}

func (f *finding) addOld(k *conntable.Key) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.old = append(f.old, *k)
}

// waits reports whether r's injection must wait for the end of the startup scan,
// because the kernel may have newer state.
func (e *Engine) waits(r *conntable.Record) bool {
	f := e.finding
	if f.read.Load() || r.Version.Node != e.self && !e.toldBefore(r) {
		return false
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.read.Load() {
		return false
	}
	if _, found := f.late[maphash.Comparable(f.seed, r.Key)]; found {
		f.old = append(f.old, r.Key) // r arrived after the scan passed its entry
	}
	return true
}

// tellFound announces the found entries that no peer has. It runs after the peers'
// tables were pulled. Their versions are newer, so an entry that still has its
// found version is unknown to them.
func (e *Engine) tellFound() {
	e.finding.telling.Store(true)
	e.table.Each(func(r *conntable.Record) bool {
		if r.Version.Node != e.self || r.Version.Clock >= conntable.LiveClock || r.Deleted {
			return true
		}
		if ref, queued := e.table.Queue(r.Key, conntable.ToPeers); queued != 0 {
			e.toPeers.pushLater(ref)
		}
		return true
	})
	e.session.FoundSent()
}

// foundHere copies the mirror's entry of k to found. It reports whether that entry
// is known only from a scan of the local kernel.
func (e *Engine) foundHere(k *conntable.Key, found *conntable.Record) bool {
	return e.table.Lookup(*k, found) && found.Version.Node == e.self && found.Version.Clock < conntable.LiveClock
}

// keepFound handles an earlier run's record r of an entry that was found at start.
// The kernel kept working meanwhile, so its entry wins, even if the ports were
// reused. An injected entry that no packet has touched since does not win against a
// deletion or another real server. keepFound reports false in that case, and if
// nothing was found, as after a power cut.
func (e *Engine) keepFound(r *conntable.Record) bool {
	var found conntable.Record
	if !e.foundHere(&r.Key, &found) {
		return false
	}
	other, continues := found.Dest != r.Dest || r.Deleted, e.continues(&found, r)
	if other && !continues {
		return false
	}
	// tellInTime does not refresh entries that an earlier run only found.
	longer := continues && r.Version.Clock < conntable.LiveClock && found.Remaining > r.Remaining+refreshSlack
	if !other && found.State == r.State && !longer {
		e.outcomes[e.table.Apply(r, 0).Outcome].Add(1)
		if continues {
			e.table.Extend(r.Key, found.Remaining) // tellInTime announces it
		}
		return true
	}
	e.announceFound(r.Version, &found)
	return true
}

// kernelWentOn reports whether a peer's record r outranks a found entry by version,
// but is really older. That happens if local packets changed or extended the entry
// while syncd was down. It copies the entry to found.
func (e *Engine) kernelWentOn(r, found *conntable.Record) bool {
	return r.Version.Node != e.self && e.foundHere(&r.Key, found) && r.Version.Compare(found.Version) > 0 &&
		(r.Deleted || r.Dest != found.Dest || r.State != found.State || found.Remaining > r.Remaining+refreshSlack) &&
		e.usedAfter(found, r)
}

// usedAfter reports whether a found entry saw a packet later than r did. An
// injected template cannot show that, because it got its full timeout (forKernel).
func (e *Engine) usedAfter(found, r *conntable.Record) bool {
	now := e.clock.Now()
	return (!found.Template || found.Flags&conntable.FlagSync == 0) && usedSince(now, &found.Connection, found.Remaining, usedAt(now, r))
}

// continues reports whether an entry found in the kernel is at least as new as r, which
// an earlier run of this syncd announced: packets made the entry, or came to it since.
func (e *Engine) continues(found, r *conntable.Record) bool {
	return found.Flags&conntable.FlagSync == 0 || e.usedAfter(found, r)
}

// announceFound announces a found entry, superseding the peers' version old.
func (e *Engine) announceFound(old conntable.Version, found *conntable.Record) {
	seen := found.Version
	found.Version = e.lateVersion(old, e.clock.Now(), found.Timeout, found.Remaining)
	e.retell(seen, found)
}

// knowBetter merges the kernel's changes to k since an earlier run announced it. It
// is keepFound for a record that arrived before the scan reached the entry.
func (e *Engine) knowBetter(k *Entry, found, told *conntable.Record) {
	if told.State == k.State && e.continues(found, told) {
		e.table.Extend(k.Key, k.Remaining)
	}
	if told.State == k.State || !e.takes(&k.Connection) {
		return
	}
	told.State, told.Remaining, told.Timeout = k.State, k.Remaining, max(k.Timeout, k.Remaining)
	e.announceInstead(told.Version, told)
}

// announceInstead announces r as of its last packet, superseding the mirror's
// version old.
func (e *Engine) announceInstead(old conntable.Version, r *conntable.Record) {
	r.Version = e.lateVersion(old, e.clock.Now(), r.Timeout, r.Remaining)
	res := e.table.Apply(r, e.newsFor())
	e.merged(r, &res)
	e.queued(res)
}

// ofEarlierLife reports whether an earlier run of this node announced r.
func (e *Engine) ofEarlierLife(r *conntable.Record) bool {
	return r.Version.Node == e.self && r.Version.Clock >= conntable.LiveClock && !e.isOurs(r.Version)
}

// toldBefore reports whether r was announced before this run started. Entries found
// in the local kernel do not count.
func (e *Engine) toldBefore(r *conntable.Record) bool {
	return r.Version.Clock < e.born.Load() && (r.Version.Node != e.self || r.Version.Clock >= conntable.LiveClock)
}

// injectHeld queues the records that waited for the startup scan, unless the kernel
// has the same or newer state.
func (e *Engine) injectHeld() {
	e.table.Each(func(r *conntable.Record) bool {
		_, found := e.finding.late[maphash.Comparable(e.finding.seed, r.Key)]
		if !found && !r.Deleted && e.toldBefore(r) {
			e.tellKernel(&r.Key)
		}
		return true
	})
	for i := range e.finding.old {
		k := &e.finding.old[i]
		if moves(k) { // the kernel may have another real server
			e.table.NoteMove(*k)
		}
		e.tellKernel(k)
	}
}
