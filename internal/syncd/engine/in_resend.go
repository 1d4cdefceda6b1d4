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
	// injectionLossCheckInterval is the longest time between two checks for lost injections.
	injectionLossCheckInterval = time.Second
	// injectionRingSize is how many recent injections are repeated after the kernel dropped a
	// datagram: those that the kernel may not have read yet, plus the batches sent between two
	// checks.
	injectionRingSize = ipvs.MaxUnreadRecords + 2*injectBatchSize
)

// An injectionRing remembers the most recent injections, so that they can be repeated if the
// kernel drops a datagram.
type injectionRing struct {
	mu   sync.Mutex
	ring [injectionRingSize]recentInjection
	// totalAdded counts all injections, including those that the ring has overwritten.
	totalAdded int
	// handledLostDatagrams is the kernel's count of lost datagrams when requeueLostInjections
	// last ran.
	handledLostDatagrams uint64
}

type recentInjection struct {
	key           conntable.Key
	serverChanged bool
}

func (r *injectionRing) add(k conntable.Key, moved bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.addLocked(&k, moved)
}

// addAll adds the connections of one injection, which appendForKernel has made.
func (r *injectionRing) addAll(conns []conntable.Connection) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for i := range conns {
		// Only a persistence engine's data makes the mirror's key differ from the kernel's.
		k := &conns[i].Key
		if len(conns[i].PEData) > 0 {
			key := source.MirrorKey(&conns[i])
			k = &key
		}
		r.addLocked(k, i > 0 && isSameConn(&conns[i-1], &conns[i]))
	}
}

func (r *injectionRing) addLocked(k *conntable.Key, moved bool) {
	t := &r.ring[r.totalAdded%injectionRingSize]
	t.key, t.serverChanged = *k, moved
	r.totalAdded++
}

// lostDatagramCount returns how many lost datagrams requeueLostInjections has handled.
func (r *injectionRing) lostDatagramCount() uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.handledLostDatagrams
}

// requeueLostInjections queues the recent injections again if the kernel lost a datagram. The
// audit would repair the loss too, but later, and not for SIP calls.
func (e *Engine) requeueLostInjections() {
	last := &e.recentInjections
	last.mu.Lock()
	defer last.mu.Unlock()
	lost, before := e.kernel.LostDatagramCount(), last.handledLostDatagrams
	last.handledLostDatagrams = lost
	// The count starts again from 0 when syncd switches to another source.
	if lost <= before {
		return
	}
	n := uint64(0)
	for _, t := range last.ring[:min(last.totalAdded, injectionRingSize)] {
		if t.serverChanged {
			e.mirror.NoteMove(t.key)
		}
		if e.queueForKernel(&t.key) {
			n++
		}
	}
	e.entriesReinjected.Add(n)
	e.log.Warn("kernel dropped sync datagrams; injecting their connections again", "datagrams", lost-before, "connections", n)
}

// requeueFailedDeletions queues failed deletions again.
func (e *Engine) requeueFailedDeletions() {
	for i := range e.failedDeletions {
		e.queueForKernel(&e.failedDeletions[i])
	}
	e.failedDeletions = e.failedDeletions[:0]
}

// errDeletionsPaused means that the kernel refused a deletion a moment ago.
var errDeletionsPaused = errors.New("the kernel does not take deletions")

// deleteFromKernel removes entries from the kernel. A persistence engine's template whose
// data is unknown is left to expire.
//
// A stuck kernel blocks every attempt. So after one failure all deletions fail at
// once, until shortly before requeueFailedDeletions runs again.
func (e *Engine) deleteFromKernel(conns ...conntable.Connection) error {
	if at := e.deleteFailedAt.Load(); at != nil && time.Since(*at) < injectionLossCheckInterval/2 {
		return errDeletionsPaused
	}
	deletable := make([]conntable.Connection, 0, len(conns))
	for _, c := range conns {
		if !source.IsPETemplate(&c.Key) || len(c.PEData) > 0 {
			c.Client = source.KernelClient(&c.Key)
			c.Flags &= conntable.FlagBackupMask
			deletable = append(deletable, c)
		}
	}
	err := e.kernel.Delete(deletable...)
	if err != nil {
		now := time.Now()
		e.deleteFailedAt.Store(&now)
		e.log.Warn("cannot delete a connection from the kernel", "err", err)
	}
	return err
}
