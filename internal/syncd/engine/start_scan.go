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

// maxStartupWait is how long the start waits for the scan of the kernel's table.
const maxStartupWait = 2 * time.Second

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
	entriesRead atomic.Int64
	// mirroringMayStart is closed after maxStartupWait, or when the scan ends if that is sooner.
	mirroringMayStart chan struct{}
	// done is closed when the scan has ended and the waiting records are queued.
	done chan struct{}
	seed maphash.Seed
	// outlastedStartupWait is true if the scan took longer than maxStartupWait, and so goes on
	// while mirroring runs.
	outlastedStartupWait bool
	// announcesImmediately is true once the peers' mirrors were pulled. From then on each
	// entry that the scan finds is queued for the peers. announceMu guards it, and is held until an
	// entry is in the mirror, so that announceFoundEntries cannot miss one.
	announcesImmediately bool
	announceMu           sync.Mutex
	setAside             setAsideEntries

	// mu guards foundKeyHashes, outdatedKeys, and the change of isTableRead.
	mu sync.Mutex
	// isTableRead is true once the whole table has been read.
	isTableRead atomic.Bool
	// foundKeyHashes holds hashes of the found keys, for a scan that outlasts maxStartupWait.
	foundKeyHashes map[uint64]struct{}
	// outdatedKeys lists the found entries for which the mirror has newer state.
	outdatedKeys []conntable.Key
}

func newStartupScan() *startupScan {
	return &startupScan{mirroringMayStart: make(chan struct{}), done: make(chan struct{}), seed: maphash.MakeSeed()}
}

// warnings returns a warning while the table is still being read.
func (s *startupScan) warnings() []string {
	if s.isTableRead.Load() {
		return nil
	}
	return []string{fmt.Sprintf("the kernel's table is still being read, as long as it is: %d entries so far; not synced before that is done", s.entriesRead.Load())}
}

// scanKernel runs the startup scan. Found entries get versions older than any
// reported update.
func (e *Engine) scanKernel(ctx context.Context) error {
	f := e.startupScan
	start := time.Now()
	_, err := e.readKernelTable(func() error {
		if !f.outlastedStartupWait && time.Since(start) >= maxStartupWait {
			f.outlastedStartupWait = true
			e.log.Info("mirroring starts while the kernel's table is still being read", "entries", f.entriesRead.Load())
			close(f.mirroringMayStart)
		}
		return ctx.Err()
	}, e.mergeFoundEntry)
	if ctx.Err() != nil {
		return nil
	}
	if err != nil {
		return fmt.Errorf("read the kernel's connections at start: %w", err)
	}
	f.mu.Lock()
	f.isTableRead.Store(true)
	f.mu.Unlock()
	if f.outlastedStartupWait {
		e.injectRecordsHeldForScan()
		e.log.Info("the kernel's table was read", "entries", f.entriesRead.Load(), "after", time.Since(start).Round(time.Millisecond))
	} else {
		close(f.mirroringMayStart)
	}
	f.foundKeyHashes, f.outdatedKeys = nil, nil
	close(f.done)
	return nil
}

// mergeFoundEntry merges one entry of the startup scan.
func (e *Engine) mergeFoundEntry(k *source.Entry) {
	f := e.startupScan
	f.entriesRead.Add(1)
	source.ToMirrorForm(&k.Connection)
	f.noteFoundKey(&k.Key)
	var mirrored conntable.Record
	if e.mirror.Lookup(k.Key, &mirrored) {
		earlier := e.isOwnUpdate(mirrored.Version) && !e.isFromThisRun(mirrored.Version)
		conflicts, found := mirrored.Dest != k.Dest || mirrored.Deleted, e.recordOfEntry(k)
		switch {
		case earlier && !conflicts:
			e.updateFromScan(k, &found, &mirrored)
			return
		case e.isFromThisRun(mirrored.Version):
		case !conflicts && mirrored.State == k.State && (mirrored.Remaining-k.Remaining).Abs() <= minDeadlineExtension:
		case earlier && e.isFoundEntryCurrent(&found, &mirrored), e.wasFoundEntryUsedAfter(&found, &mirrored):
			if e.shouldAnnounce(&k.Connection) {
				e.announceSuperseding(mirrored.Version, &found)
			}
			return
		default:
			f.noteOutdatedKey(&k.Key)
		}
	} else if e.setAsideIfClosed(k) {
		return
	}
	q := conntable.Queue(0)
	if f.outlastedStartupWait {
		q = e.localUpdateQueues()
	}
	f.announceMu.Lock()
	defer f.announceMu.Unlock()
	if !f.announcesImmediately {
		// announceFoundEntries announces these entries later.
		q &^= conntable.ToPeers
	}
	e.addFoundEntry(k, q)
}

func (s *startupScan) noteFoundKey(k *conntable.Key) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.foundKeyHashes == nil {
		s.foundKeyHashes = map[uint64]struct{}{}
	}
	// If two keys have the same hash, the second may be missed. The chance is one in 2^64.
	s.foundKeyHashes[maphash.Comparable(s.seed, *k)] = struct{}{}
}

func (s *startupScan) noteOutdatedKey(k *conntable.Key) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.outdatedKeys = append(s.outdatedKeys, *k)
}

// mustWaitForScan reports whether r's injection must wait for the end of the startup scan,
// because the kernel may have newer state.
func (e *Engine) mustWaitForScan(r *conntable.Record) bool {
	f := e.startupScan
	if f.isTableRead.Load() || r.Version.Node != e.selfID && !e.wasAnnouncedBeforeStart(r) {
		return false
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.isTableRead.Load() {
		return false
	}
	if _, found := f.foundKeyHashes[maphash.Comparable(f.seed, r.Key)]; found && !e.isFromLocalKernel(r) {
		// r arrived after the scan had passed its entry, and the scan has not confirmed it.
		f.outdatedKeys = append(f.outdatedKeys, r.Key)
	}
	return true
}

// announceFoundEntries announces the found entries that no peer has. It runs after the peers'
// mirrors were pulled. The peers' versions are newer, so an entry that still has its found
// version is unknown to them.
func (e *Engine) announceFoundEntries() {
	e.startupScan.announceMu.Lock()
	e.startupScan.announcesImmediately = true
	e.startupScan.announceMu.Unlock()
	e.mirror.Each(func(r *conntable.Record) bool {
		if r.Version.Node != e.selfID || !isFoundVersion(r.Version) || r.Deleted {
			return true
		}
		if ref, queued := e.mirror.Enqueue(r.Key, conntable.ToPeers); queued != 0 {
			e.toPeers.pushRefresh(ref)
		}
		return true
	})
	e.peerSession.NoteFoundAnnounced()
}

// injectRecordsHeldForScan queues the records that waited for the startup scan, unless the kernel
// has the same or newer state.
func (e *Engine) injectRecordsHeldForScan() {
	e.mirror.Each(func(r *conntable.Record) bool {
		_, found := e.startupScan.foundKeyHashes[maphash.Comparable(e.startupScan.seed, r.Key)]
		if !found && !r.Deleted && e.wasAnnouncedBeforeStart(r) {
			e.queueForKernel(&r.Key)
		}
		return true
	})
	for i := range e.startupScan.outdatedKeys {
		k := &e.startupScan.outdatedKeys[i]
		// The kernel may have another real server.
		if canChangeServer(k) {
			e.mirror.NoteMove(*k)
		}
		e.queueForKernel(k)
	}
}

// wasAnnouncedBeforeStart reports whether r was announced before this run started. Entries
// found in the local kernel do not count, unless a peer returned them.
func (e *Engine) wasAnnouncedBeforeStart(r *conntable.Record) bool {
	return r.Version.Clock < e.runStartClock.Load() && (!e.isFromLocalKernel(r) || !isFoundVersion(r.Version))
}
