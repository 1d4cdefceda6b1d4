package engine

import (
	"hash/maphash"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"saru/conntable"
	"saru/internal/syncd/source"
)

// maxSetAsideTime is how long the startup scan's closed entries are kept at most. They are
// normally dropped sooner, when the mirror matches the peers'.
const maxSetAsideTime = 10 * time.Minute

// maxSetAsideEntries bounds their memory at about 400 MB.
const maxSetAsideEntries = 4 << 20

// setAsideEntries holds the closed connections that the startup scan has found. Most of them
// were brief, and must not be announced. But a peer may still have one as open, if it was closed
// while syncd was down. Such an entry enters the mirror just before the peer's record does, and
// then wins like any found entry.
type setAsideEntries struct {
	isInUse atomic.Bool
	mu      sync.Mutex
	// byKeyHash may confuse two keys. The chance is one in 2^64.
	byKeyHash map[uint64]setAsideEntry
}

type setAsideEntry struct {
	dest               netip.AddrPort
	flags, fwmark      uint32
	state              uint16
	timeout, expiresAt time.Duration // expiresAt counts from Engine.startedAt.
}

// setAsideIfClosed keeps the found entry k out of the mirror if it may have been brief, and
// reports whether it did.
func (e *Engine) setAsideIfClosed(k *source.Entry) bool {
	if !isClosedTCP(&k.Connection) || k.WasInjected || k.Seq != nil || !e.mayLeaveOutClosedConns() {
		return false
	}
	e.closedConns.noteLeftOut()
	s := &e.startupScan.setAside
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.byKeyHash == nil {
		s.byKeyHash = map[uint64]setAsideEntry{}
		s.isInUse.Store(true)
	}
	if len(s.byKeyHash) < min(e.mirror.Limit(), maxSetAsideEntries) {
		s.byKeyHash[maphash.Comparable(e.startupScan.seed, k.Key)] = setAsideEntry{k.Dest, k.Flags, k.FWMark, k.State, k.Timeout, time.Since(e.startedAt) + k.Remaining}
	}
	return true
}

// restoreSetAsideEntries adds the entries to the mirror that were set aside and have the key of
// one of the peers' records recs.
func (e *Engine) restoreSetAsideEntries(recs []conntable.Record) {
	s := &e.startupScan.setAside
	if !s.isInUse.Load() {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := range recs {
		hash := maphash.Comparable(e.startupScan.seed, recs[i].Key)
		if x, ok := s.byKeyHash[hash]; ok {
			delete(s.byKeyHash, hash)
			c := conntable.Connection{Key: recs[i].Key, Dest: x.dest, Flags: x.flags, FWMark: x.fwmark, State: x.state, Timeout: x.timeout}
			e.addFoundEntry(&source.Entry{Connection: c, Remaining: x.expiresAt - time.Since(e.startedAt)}, 0)
		}
	}
}

// dropSetAsideEntriesIfDone frees the entries once no record from before the start can arrive.
func (e *Engine) dropSetAsideEntriesIfDone() {
	s := &e.startupScan.setAside
	if s.isInUse.Load() && (e.certainRunStartClock.Load() != 0 || time.Since(e.startedAt) > maxSetAsideTime) {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.byKeyHash = nil
		s.isInUse.Store(false)
	}
}
