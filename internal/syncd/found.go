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

// foundAtOnce is for how long everything else waits at start until the kernel's
// table is read.
const foundAtOnce = 2 * time.Second

// finding is the reading of what the kernel's table holds from before we
// started. A table of some ten thousand entries is read before the peers are
// heard. The time that /proc takes grows with the square of the table, to
// minutes for a million entries; of such a one the rest is read while we mirror
// already. We are not synced before its end.
//
// What was told before we started, by an earlier life of ours or by a peer, the
// kernel may know better. So until all is read none of it is injected; then that
// which was not found, or is newer than what was found.
type finding struct {
	entries atomic.Int64
	first   chan struct{} // closed after foundAtOnce, or at the end
	all     chan struct{} // closed when the kernel's queue has what was not found, too
	seed    maphash.Seed
	passed  bool        // foundAtOnce
	telling atomic.Bool // the peers are told of what is found from now on

	mu   sync.Mutex          // for late, old, and the change of read
	read atomic.Bool         // to the end
	late map[uint64]struct{} // hashes of the keys found, for if that takes longer
	old  []conntable.Key     // found, and the mirror has newer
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

// await waits for ch, and reports whether ctx is still alive.
func await(ctx context.Context, ch <-chan struct{}) bool {
	select {
	case <-ch:
		return true
	case <-ctx.Done():
		return false
	}
}

// takeFound takes in what the kernel's table holds from before we started,
// with versions older than any news.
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

// foundOne takes in an entry of the kernel's.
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

// waits reports whether r, which waits for the kernel, is to wait until all is read,
// since the kernel may know it better.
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
		f.old = append(f.old, r.Key) // r came after it was found
	}
	return true
}

// tellFound tells the peers what was found in the kernel and none of them has.
// It is called when all that they hold is in the table: what was found has a
// version older than theirs, so it is still there only if they do not have it.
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

// foundHere copies to found what the mirror has of k, if only this kernel's table
// at start told of that.
func (e *Engine) foundHere(k *conntable.Key, found *conntable.Record) bool {
	return e.table.Lookup(*k, found) && found.Version.Node == e.self && found.Version.Clock < conntable.LiveClock
}

// keepFound deals with what an earlier life of ours told the peers, about an
// entry that was found in the kernel at start: the kernel went on meanwhile
// and knows it better, also if that is another connection of the same ports. But
// one that came from peers, and that no packet came to since, does not count. It
// reports false if there is no such entry, as after a power cut.
func (e *Engine) keepFound(r *conntable.Record) bool {
	var found conntable.Record
	if !e.foundHere(&r.Key, &found) {
		return false
	}
	other, continues := found.Dest != r.Dest || r.Deleted, e.continues(&found, r)
	if other && !continues {
		return false
	}
	// What an earlier run only found is not announced again in time.
	longer := continues && r.Version.Clock < conntable.LiveClock && found.Remaining > r.Remaining+refreshSlack
	if !other && found.State == r.State && !longer {
		e.outcomes[e.table.Apply(r, 0).Outcome].Add(1)
		if continues {
			e.table.Extend(r.Key, found.Remaining) // the peers are told in time
		}
		return true
	}
	e.announceFound(r.Version, &found)
	return true
}

// kernelWentOn reports whether a peer's record r would replace what the kernel was
// found to have at start, but is older: while syncd was away, packets came to the entry
// here, and it changed or lives longer. It copies that to found.
func (e *Engine) kernelWentOn(r, found *conntable.Record) bool {
	return r.Version.Node != e.self && e.foundHere(&r.Key, found) && r.Version.Compare(found.Version) > 0 &&
		(r.Deleted || r.Dest != found.Dest || r.State != found.State || found.Remaining > r.Remaining+refreshSlack) &&
		e.usedAfter(found, r)
}

// usedAfter reports whether packets came to an entry found in the kernel after what r
// tells. A template that came by sync does not show that: it was injected with its whole
// timeout (forKernel).
func (e *Engine) usedAfter(found, r *conntable.Record) bool {
	now := e.clock.Now()
	return (!found.Template || found.Flags&conntable.FlagSync == 0) && usedSince(now, &found.Connection, found.Remaining, usedAt(now, r))
}

// continues reports whether an entry found in the kernel is at least as new as r, which
// an earlier run of this syncd announced: packets made the entry, or came to it since.
func (e *Engine) continues(found, r *conntable.Record) bool {
	return found.Flags&conntable.FlagSync == 0 || e.usedAfter(found, r)
}

// announceFound announces an entry that was found in the kernel at start, in the
// place of what the peers have with version old.
func (e *Engine) announceFound(old conntable.Version, found *conntable.Record) {
	seen := found.Version
	found.Version = e.lateVersion(old, e.clock.Now(), found.Timeout, found.Remaining)
	e.retell(seen, found)
}

// knowBetter makes news of what the kernel did since an earlier life of ours
// told the peers of k, if it did anything: keepFound the other way round.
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

// announceInstead announces r, as of its last packet, in the place of what the
// mirror has with version old.
func (e *Engine) announceInstead(old conntable.Version, r *conntable.Record) {
	r.Version = e.lateVersion(old, e.clock.Now(), r.Timeout, r.Remaining)
	res := e.table.Apply(r, e.newsFor())
	e.merged(r, &res)
	e.queued(res)
}

// ofEarlierLife reports whether r was told by this node before it started, and
// came back from the peers.
func (e *Engine) ofEarlierLife(r *conntable.Record) bool {
	return r.Version.Node == e.self && r.Version.Clock >= conntable.LiveClock && !e.isOurs(r.Version)
}

// toldBefore reports whether r was told before this node started, and not by its
// kernel.
func (e *Engine) toldBefore(r *conntable.Record) bool {
	return r.Version.Clock < e.born.Load() && (r.Version.Node != e.self || r.Version.Clock >= conntable.LiveClock)
}

// injectHeld has the kernel told of what was told before we started, if it was not
// found to have that or newer.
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
