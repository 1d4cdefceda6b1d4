package engine

import (
	"context"
	"sync"

	"saru/conntable"
	"saru/internal/task"
)

// maxRefreshesPerTake bounds the refreshes taken at once, so that they do not delay urgent
// updates.
const maxRefreshesPerTake = 2048

// manyWait is the length above which a queue is pruned.
const manyWait = 1 << 20

// A refQueue holds references to entries for one reader. The table ensures that no
// entry is queued twice. An entry that expires leaves a stale reference, and these
// pile up while the reader is blocked. So a long queue is pruned whenever it has
// doubled. It never exceeds manyWait or twice the table's size, whichever is more.
//
// A queue has two lanes. New connections and state changes are urgent and go first.
// Refreshes only extend a deadline, and go after them. If an entry in the second
// lane changes, it is added to the first too; the reader skips it the second time.
type refQueue struct {
	table *conntable.Table
	kind  conntable.Queue

	mu        sync.Mutex
	many      int // length above which to prune
	first     lane
	later     lane
	overtaken int // entries also pushed to first; at most the length of later
	waiters   []waiter
	readable  chan struct{} // has a token while there may be something to read
}

type waiter struct {
	first, later uint64
	done         chan struct{}
}

// newRefQueue returns an empty queue for the entries that table marks with kind.
func newRefQueue(table *conntable.Table, kind conntable.Queue) *refQueue {
	return &refQueue{table: table, kind: kind, many: manyWait, readable: make(chan struct{}, 1)}
}

// Readable delivers a token when there may be entries to read.
func (q *refQueue) Readable() <-chan struct{} { return q.readable }

// Push adds an urgent entry.
func (q *refQueue) Push(ref conntable.Ref) {
	q.mu.Lock()
	q.first.push(ref)
	q.prune()
	q.mu.Unlock()
	q.signal()
}

// PushLater pushes an entry that is not urgent.
func (q *refQueue) PushLater(ref conntable.Ref) {
	q.mu.Lock()
	q.later.push(ref)
	q.prune()
	q.mu.Unlock()
	q.signal()
}

// overtake adds a queued entry to the urgent lane, in case it waits among the
// refreshes.
func (q *refQueue) overtake(ref conntable.Ref) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.overtakeLocked(ref)
}

func (q *refQueue) overtakeLocked(ref conntable.Ref) {
	if q.overtaken < len(q.later.refs) {
		q.overtaken++
		q.first.push(ref)
	}
}

func (q *refQueue) signal() {
	task.Wake(q.readable)
}

// Idle reports whether no entry is waiting or in progress.
func (q *refQueue) Idle() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.idleLocked()
}

func (q *refQueue) idleLocked() bool {
	return q.first.done == q.first.pushed && q.later.done == q.later.pushed
}

// Len is how many entries wait.
func (q *refQueue) Len() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.first.refs) + len(q.later.refs)
}

// Swap returns all urgent entries in order, then up to maxRefreshesPerTake others. The queue
// keeps buf for reuse. The caller must finish all entries before the next swap.
func (q *refQueue) Swap(buf []conntable.Ref) []conntable.Ref {
	q.mu.Lock()
	defer q.mu.Unlock()
	refs := q.first.refs
	q.first.taken += uint64(len(refs))
	q.first.refs = buf[:0]
	refs = q.later.take(refs, maxRefreshesPerTake)
	q.overtaken = min(q.overtaken, len(q.later.refs))
	if len(q.later.refs) > 0 {
		q.signal()
	}
	return refs
}

// Urgent returns how many of the unfinished entries from swap are urgent. They come
// first in its result.
func (q *refQueue) Urgent() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return int(q.first.taken - q.first.done)
}

// Finish marks the next n entries from swap as done.
func (q *refQueue) Finish(n int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.later.finish(uint64(n) - q.first.finish(uint64(n)))
	q.wake()
}

// wake releases the waiters whose entries are all done. q.mu must be held.
func (q *refQueue) wake() {
	keep := q.waiters[:0]
	for _, w := range q.waiters {
		if w.first <= q.first.done && w.later <= q.later.done {
			close(w.done)
		} else {
			keep = append(keep, w)
		}
	}
	q.waiters = keep
}

// prune drops stale and duplicate references if the queue is long. q.mu must be
// held.
func (q *refQueue) prune() {
	if len(q.first.refs)+len(q.later.refs) <= q.many {
		return
	}
	first, later := make([]*uint64, len(q.waiters)), make([]*uint64, len(q.waiters))
	for i := range q.waiters {
		first[i], later[i] = &q.waiters[i].first, &q.waiters[i].later
	}
	waits := func(ref conntable.Ref) bool { return q.table.Mark(ref, q.kind) }
	q.first.prune(waits, first)
	q.later.prune(waits, later)
	for _, l := range []*lane{&q.first, &q.later} {
		for _, ref := range l.refs {
			q.table.Unmark(ref, q.kind)
		}
	}
	q.overtaken = 0 // the duplicates were dropped from later
	q.many = max(manyWait, 2*(len(q.first.refs)+len(q.later.refs)))
	q.wake()
}

// Flushed waits until all entries pushed so far are done.
func (q *refQueue) Flushed(ctx context.Context) error {
	q.mu.Lock()
	if q.idleLocked() {
		q.mu.Unlock()
		return nil
	}
	w := waiter{q.first.pushed, q.later.pushed, make(chan struct{})}
	q.waiters = append(q.waiters, w)
	q.mu.Unlock()
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-w.done:
		return nil
	}
}

// Progress returns how many entries are pending, and how many are done.
func (q *refQueue) Progress() (waiting int, done uint64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	done = q.first.done + q.later.done
	return int(q.first.pushed + q.later.pushed - done), done
}

// Offer pushes a merged entry onto the lane that fits res. queued means that the
// table has just marked it for this queue; otherwise it may be waiting already.
func (q *refQueue) Offer(res *conntable.Result, queued bool) {
	switch {
	case queued && res.Refresh:
		q.PushLater(res.Ref)
	case queued:
		q.Push(res.Ref)
	case !res.Refresh && res.Outcome == conntable.Updated:
		q.overtake(res.Ref)
	}
}

// OfferAll is Offer for many results, under one lock.
func (q *refQueue) OfferAll(results []conntable.Result) {
	q.mu.Lock()
	before := len(q.first.refs) + len(q.later.refs)
	for i := range results {
		switch res := &results[i]; {
		case res.Queued&q.kind != 0 && res.Refresh:
			q.later.push(res.Ref)
		case res.Queued&q.kind != 0:
			q.first.push(res.Ref)
		case !res.Refresh && res.Outcome == conntable.Updated:
			q.overtakeLocked(res.Ref)
		}
	}
	more := len(q.first.refs)+len(q.later.refs) > before
	q.prune()
	q.mu.Unlock()
	if more {
		q.signal()
	}
}

// PushAll pushes the results that the table has just marked for this queue.
func (q *refQueue) PushAll(results []conntable.Result) {
	for i := range results {
		if results[i].Queued&q.kind != 0 {
			q.Push(results[i].Ref)
		}
	}
}
