package capacity

import (
	"slices"
	"sync"
	"time"

	"saru/conntable"
)

const (
	// batchInterval is how often a busy syncd sends, at its default window.
	batchInterval = 20 * time.Millisecond
	// batchSpread is the time within which the datagrams of one batch arrive.
	batchSpread = time.Millisecond
)

// An echo makes a peer's records out of those of the measured director. All directors have like
// connections, so a real syncd would announce the same for its own, in batches of the same size.
// It is safe for concurrent use.
type echo struct {
	clients clientPlan
	// director is the peer's index, from 1 on.
	director int
	node     conntable.NodeID

	mu      sync.Mutex
	pending []conntable.Record
	// dueAt has the time at which each pending record is sent.
	dueAt []time.Time
}

// delay spreads the peers' batches over the interval. Batches that came together would save the
// measured director wake-ups.
func (e *echo) delay() time.Duration {
	return batchInterval * time.Duration(e.director) / time.Duration(len(e.clients))
}

// add queues a record for the peer's connection that follows each of the measured director's, and
// reports whether there was any.
func (e *echo) add(now time.Time, records []conntable.Record) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	before, delay := len(e.pending), e.delay()
	dueAt := now.Add(delay)
	for i := range records {
		conn, isClient := connOf(records[i].Key.Client.Addr().As4())
		if !isClient || !e.clients.isMeasured(conn) {
			continue
		}
		e.pending = append(e.pending, records[i])
		e.dueAt = append(e.dueAt, dueAt)
		own := &e.pending[len(e.pending)-1]
		own.Key.Client = e.clients.clientOf(conn + uint32(e.director))
		own.Version = conntable.Version{Clock: own.Version.Clock + uint64(delay.Microseconds()), Node: e.node}
	}
	return len(e.pending) > before
}

// nextDue returns when the oldest record is due. ok is false if none waits.
func (e *echo) nextDue() (at time.Time, ok bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if len(e.dueAt) == 0 {
		return at, false
	}
	return e.dueAt[0], true
}

// takeBatch appends the oldest record to batch, with those that arrived together with it.
func (e *echo) takeBatch(batch []conntable.Record) []conntable.Record {
	e.mu.Lock()
	defer e.mu.Unlock()
	n := min(1, len(e.dueAt))
	for n < len(e.dueAt) && e.dueAt[n].Sub(e.dueAt[n-1]) < batchSpread {
		n++
	}
	batch = append(batch, e.pending[:n]...)
	e.pending = slices.Delete(e.pending, 0, n)
	e.dueAt = slices.Delete(e.dueAt, 0, n)
	return batch
}
