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
	// lossCheckInterval is the longest time between two checks for lost injections.
	lossCheckInterval = time.Second
	// resendWindow is how many recent injections are repeated after a loss: those that
	// the kernel may not have read, plus the chunks sent between checks.
	resendWindow = ipvs.MaxUnreadRecords + 2*injectChunk
)

// injectionRing is a ring of the most recent injections.
type injectionRing struct {
	mu   sync.Mutex
	ring [resendWindow]injection
	// added counts all injections, including those that the ring has overwritten.
	added int
	// handledLosses is the kernel's count of lost datagrams when requeueLost last ran.
	handledLosses uint64
}

type injection struct {
	key           conntable.Key
	serverChanged bool
}

func (l *injectionRing) add(k conntable.Key, moved bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.ring[l.added%resendWindow] = injection{k, moved}
	l.added++
}

// lossCount returns how many lost datagrams requeueLost has handled.
func (l *injectionRing) lossCount() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.handledLosses
}

// requeueLost queues the recent injections again if the kernel lost a datagram. The
// audit would repair the loss too, but later, and not for SIP calls.
func (e *Engine) requeueLost() {
	last := &e.recentInjections
	last.mu.Lock()
	defer last.mu.Unlock()
	lost, before := e.kernel.Lost(), last.handledLosses
	last.handledLosses = lost
	// The count falls when the source changes.
	if lost <= before {
		return
	}
	n := uint64(0)
	for _, t := range last.ring[:min(last.added, resendWindow)] {
		if t.serverChanged {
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
	for i := range e.failedDeletions {
		e.queueForKernel(&e.failedDeletions[i])
	}
	e.failedDeletions = e.failedDeletions[:0]
}

// errDeletionsPaused means that the kernel refused a deletion a moment ago.
var errDeletionsPaused = errors.New("the kernel does not take deletions")

// deleteFromKernel removes an entry from the kernel. A persistence engine's template whose
// data is unknown is left to expire.
//
// A stuck kernel blocks every attempt. So after one failure all deletions fail at
// once, until shortly before requeueDeletions runs again.
func (e *Engine) deleteFromKernel(c conntable.Connection) error {
	if source.IsPETemplate(&c.Key) && len(c.PEData) == 0 {
		return nil
	}
	if at := e.deleteFailedAt.Load(); at != nil && time.Since(*at) < lossCheckInterval/2 {
		return errDeletionsPaused
	}
	c.Client = source.KernelClient(&c.Key)
	c.Flags &= conntable.FlagBackupMask
	err := e.kernel.Delete(c)
	if err != nil {
		now := time.Now()
		e.deleteFailedAt.Store(&now)
		e.log.Warn("cannot delete a connection from the kernel", "err", err)
	}
	return err
}
