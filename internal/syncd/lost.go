package syncd

import (
	"sync"
	"time"

	"saru/conntable"
	"saru/ipvs"
)

const (
	// lostEvery is the longest time between two checks for lost injections.
	lostEvery = time.Second
	// tellAgain is how many recent injections are repeated after a loss: those that
	// the kernel may not have read, plus the chunks sent between checks.
	tellAgain = ipvs.Unread + 2*injectChunk
)

// lately is a ring of the most recent injections.
type lately struct {
	mu   sync.Mutex
	told [tellAgain]told
	n    int    // total added
	lost uint64 // lost datagrams already handled
}

type told struct {
	key   conntable.Key
	moved bool
}

func (l *lately) add(k conntable.Key, moved bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.told[l.n%tellAgain] = told{k, moved}
	l.n++
}

// mended returns how many lost datagrams tellLost has handled.
func (l *lately) mended() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.lost
}

// tellLost queues the recent injections again if the kernel lost a datagram. The
// audit would repair the loss too, but later, and not for SIP calls.
func (e *Engine) tellLost() {
	last := &e.lately
	last.mu.Lock()
	defer last.mu.Unlock()
	lost, before := e.kernel.Lost(), last.lost
	last.lost = lost
	if lost <= before { // less: the source has changed
		return
	}
	n := uint64(0)
	for _, t := range last.told[:min(last.n, tellAgain)] {
		if t.moved {
			e.table.NoteMove(t.key)
		}
		if e.tellKernel(&t.key) {
			n++
		}
	}
	e.reinjected.Add(n)
	e.log.Warn("kernel dropped sync datagrams; injecting their connections again", "datagrams", lost-before, "connections", n)
}

// tellRefused queues failed deletions again.
func (e *Engine) tellRefused() {
	for i := range e.undeleted {
		e.tellKernel(&e.undeleted[i])
	}
	e.undeleted = e.undeleted[:0]
}
