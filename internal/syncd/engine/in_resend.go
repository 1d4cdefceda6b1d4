package engine

import (
	"errors"
	"sync"
	"time"

	"saru/conntable"
	"saru/internal/syncd/source"
	"saru/ipvs"
)

const (
	// lostEvery is the longest time between two checks for lost injections.
	lostEvery = time.Second
	// resendWindow is how many recent injections are repeated after a loss: those that
	// the kernel may not have read, plus the chunks sent between checks.
	resendWindow = ipvs.MaxUnreadRecords + 2*injectChunk
)

// recentInjections is a ring of the most recent injections.
type recentInjections struct {
	mu   sync.Mutex
	ring [resendWindow]injection
	n    int    // total added
	lost uint64 // lost datagrams already handled
}

type injection struct {
	key   conntable.Key
	moved bool
}

func (l *recentInjections) add(k conntable.Key, moved bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.ring[l.n%resendWindow] = injection{k, moved}
	l.n++
}

// handled returns how many lost datagrams requeueLost has handled.
func (l *recentInjections) handled() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.lost
}

// requeueLost queues the recent injections again if the kernel lost a datagram. The
// audit would repair the loss too, but later, and not for SIP calls.
func (e *Engine) requeueLost() {
	last := &e.recent
	last.mu.Lock()
	defer last.mu.Unlock()
	lost, before := e.kernel.Lost(), last.lost
	last.lost = lost
	if lost <= before { // the count falls when the source changes
		return
	}
	n := uint64(0)
	for _, t := range last.ring[:min(last.n, resendWindow)] {
		if t.moved {
			e.table.NoteMove(t.key)
		}
		if e.queueForKernel(&t.key) {
			n++
		}
	}
	e.reinjected.Add(n)
	e.log.Warn("kernel dropped sync datagrams; injecting their connections again", "datagrams", lost-before, "connections", n)
}

// requeueDeletions queues failed deletions again.
func (e *Engine) requeueDeletions() {
	for i := range e.undeleted {
		e.queueForKernel(&e.undeleted[i])
	}
	e.undeleted = e.undeleted[:0]
}

// errDeletionsPaused says that the kernel refused a deletion a moment ago.
var errDeletionsPaused = errors.New("the kernel does not take deletions")

// delete removes an entry from the kernel. A persistence engine's template whose
// data is unknown is left to expire.
//
// A stuck kernel blocks every attempt. So after one failure all deletions fail at
// once, until shortly before requeueDeletions runs again.
func (e *Engine) delete(c conntable.Connection) error {
	if source.IsCall(&c.Key) && len(c.PEData) == 0 {
		return nil
	}
	if at := e.deleteFailed.Load(); at != nil && time.Since(*at) < lostEvery/2 {
		return errDeletionsPaused
	}
	c.Client = source.ClientOf(&c.Key)
	c.Flags &= conntable.FlagBackupMask
	err := e.kernel.Delete(c)
	if err != nil {
		now := time.Now()
		e.deleteFailed.Store(&now)
		e.log.Warn("cannot delete a connection from the kernel", "err", err)
	}
	return err
}
