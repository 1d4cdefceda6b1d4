package engine

import (
	"context"
	"fmt"
	"hash/maphash"
	"sync"
	"sync/atomic"
	"time"

	"saru/conntable"
	"saru/internal/syncd/source"
)

// foundAtOnce is how long the start waits for the scan of the kernel's table.
const foundAtOnce = 2 * time.Second

// startupScan is the state of the startup scan, which reads the kernel's existing
// entries. Some ten thousand entries are read before the peer session starts.
// Reading /proc takes quadratic time, minutes for a million entries, so the rest of
// a large table is read while mirroring runs. The node is not synced until the scan
// ends.
//
// The kernel may have newer state than a record that a peer or an earlier run
// announced before this start. Such records wait until the scan ends. They are then
// injected if the kernel lacks the entry or has an older one.
type startupScan struct {
	entries    atomic.Int64
	first      chan struct{} // closed after foundAtOnce, or at the end
	all        chan struct{} // closed when the scan has ended and the waiting records are queued
	seed       maphash.Seed
	passed     bool        // foundAtOnce has passed
	announcing atomic.Bool // found entries are announced from now on

	mu   sync.Mutex          // guards late, old, and the change of read
	read atomic.Bool         // the scan has ended
	late map[uint64]struct{} // hashes of the found keys, for a scan that outlasts foundAtOnce
	old  []conntable.Key     // found, but the mirror has newer state
}

func newStartupScan() *startupScan {
	return &startupScan{first: make(chan struct{}), all: make(chan struct{}), seed: maphash.MakeSeed()}
}

// warnings says that the table is still being read.
func (f *startupScan) warnings() []string {
	if f.read.Load() {
		return nil
	}
	return []string{fmt.Sprintf("the kernel's table is still being read, as long as it is: %d entries so far; not synced before that is done", f.entries.Load())}
}

// scanKernel runs the startup scan. Found entries get versions older than any
// reported update.
func (e *Engine) scanKernel(ctx context.Context) error {
	f := e.scan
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
		e.injectPostponed()
		e.log.Info("the kernel's table was read", "entries", f.entries.Load(), "after", time.Since(start).Round(time.Millisecond))
	} else {
		close(f.first)
	}
	f.late, f.old = nil, nil
	close(f.all)
	return nil
}

// foundOne merges one entry of the startup scan.
func (e *Engine) foundOne(k *source.Entry) {
	f := e.scan
	f.entries.Add(1)
	source.KeyCall(&k.Connection)
	f.add(&k.Key)
	var mirrored conntable.Record
	if e.table.Lookup(k.Key, &mirrored) {
		earlier, other, found := e.ofEarlierRun(&mirrored), mirrored.Dest != k.Dest || mirrored.Deleted, recordOfEntry(k)
		switch {
		case earlier && !other:
			e.updateFromScan(k, &found, &mirrored)
			return
		case e.isOurs(mirrored.Version):
		case !other && mirrored.State == k.State && (mirrored.Remaining-k.Remaining).Abs() <= refreshSlack:
		case earlier && e.continues(&found, &mirrored), e.usedAfter(&found, &mirrored):
			if e.announces(&k.Connection) {
				e.announceInstead(mirrored.Version, &found)
			}
			return
		default:
			f.addOld(&k.Key)
		}
	}
	q := conntable.Queue(0)
	if f.passed {
		q = e.outQueues()
	}
	if !f.announcing.Load() {
		q &^= conntable.ToPeers // see announceScanned
	}
	e.addFound(k, q)
}

func (f *startupScan) add(k *conntable.Key) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.late == nil {
		f.late = map[uint64]struct{}{}
	}
	// Of two keys with one hash the second may be missed, once in 2^64.
	f.late[maphash.Comparable(f.seed, *k)] = struct{}{}
}

func (f *startupScan) addOld(k *conntable.Key) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.old = append(f.old, *k)
}

// waitsForScan reports whether r's injection must wait for the end of the startup scan,
// because the kernel may have newer state.
func (e *Engine) waitsForScan(r *conntable.Record) bool {
	f := e.scan
	if f.read.Load() || r.Version.Node != e.self && !e.predatesRun(r) {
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

// announceScanned announces the found entries that no peer has. It runs after the peers'
// tables were pulled. Their versions are newer, so an entry that still has its
// found version is unknown to them.
func (e *Engine) announceScanned() {
	e.scan.announcing.Store(true)
	e.table.Each(func(r *conntable.Record) bool {
		if r.Version.Node != e.self || r.Version.Clock >= conntable.LiveClock || r.Deleted {
			return true
		}
		if ref, queued := e.table.Enqueue(r.Key, conntable.ToPeers); queued != 0 {
			e.toPeers.PushLater(ref)
		}
		return true
	})
	e.session.NoteFoundAnnounced()
}

// injectPostponed queues the records that waited for the startup scan, unless the kernel
// has the same or newer state.
func (e *Engine) injectPostponed() {
	e.table.Each(func(r *conntable.Record) bool {
		_, found := e.scan.late[maphash.Comparable(e.scan.seed, r.Key)]
		if !found && !r.Deleted && e.predatesRun(r) {
			e.queueForKernel(&r.Key)
		}
		return true
	})
	for i := range e.scan.old {
		k := &e.scan.old[i]
		if moves(k) { // the kernel may have another real server
			e.table.NoteMove(*k)
		}
		e.queueForKernel(k)
	}
}
