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

// minPruneLen is the length above which a queue is pruned.
const minPruneLen = 1 << 20

// A refQueue holds references to entries for one reader. The table ensures that no
// entry is queued twice. An entry that expires leaves a stale reference, and these
// pile up while the reader is blocked. So a long queue is pruned whenever it has
// doubled. It never exceeds minPruneLen or twice the table's size, whichever is more.
//
// A queue has two lanes. New connections and state changes are urgent and go first.
// Refreshes only extend a deadline, and go after them. If an entry in the second
// lane changes, it is added to the first too; the reader skips it the second time.
type refQueue struct {
	table *conntable.Table
	kind  conntable.Queue

	mu sync.Mutex
	// pruneLen is the length above which the queue is pruned.
	pruneLen  int
	urgent    lane
	refreshes lane
	// promoted counts the entries that were pushed to urgent although they may wait in
	// refreshes. It is at most the length of refreshes.
	promoted int
	waiters  []flushWaiter
	// readable holds a token while there may be something to read.
	readable chan struct{}
}

// A flushWaiter is a call of waitFlushed. It waits until each lane has finished the given
// number of entries.
type flushWaiter struct {
	urgent, refreshes uint64
	done              chan struct{}
}

// newRefQueue returns an empty queue for the entries that table marks with kind.
func newRefQueue(table *conntable.Table, kind conntable.Queue) *refQueue {
	return &refQueue{table: table, kind: kind, pruneLen: minPruneLen, readable: make(chan struct{}, 1)}
}

// readableChan delivers a token when there may be entries to read.
func (q *refQueue) readableChan() <-chan struct{} { return q.readable }

// push adds an urgent entry.
func (q *refQueue) push(ref conntable.Ref) {
	q.mu.Lock()
	q.urgent.push(ref)
	q.pruneLocked()
	q.mu.Unlock()
	q.signal()
}

// pushRefresh adds an entry that is not urgent.
func (q *refQueue) pushRefresh(ref conntable.Ref) {
	q.mu.Lock()
	q.refreshes.push(ref)
	q.pruneLocked()
	q.mu.Unlock()
	q.signal()
}

// promote adds a queued entry to the urgent lane, in case it waits among the
// refreshes.
func (q *refQueue) promote(ref conntable.Ref) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.promoteLocked(ref)
}

func (q *refQueue) promoteLocked(ref conntable.Ref) {
	if q.promoted < len(q.refreshes.refs) {
		q.promoted++
		q.urgent.push(ref)
	}
}

func (q *refQueue) signal() {
	task.Wake(q.readable)
}

// isIdle reports whether no entry is waiting or in progress.
func (q *refQueue) isIdle() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.isIdleLocked()
}

func (q *refQueue) isIdleLocked() bool {
	return q.urgent.done == q.urgent.pushed && q.refreshes.done == q.refreshes.pushed
}

// len is how many entries wait.
func (q *refQueue) len() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.urgent.refs) + len(q.refreshes.refs)
}

// take returns all urgent entries in order, then up to maxRefreshesPerTake others. The queue
// keeps buf for reuse. The caller must finish all entries before the next take.
func (q *refQueue) take(buf []conntable.Ref) []conntable.Ref {
	q.mu.Lock()
	defer q.mu.Unlock()
	refs := q.urgent.refs
	q.urgent.taken += uint64(len(refs))
	q.urgent.refs = buf[:0]
	refs = q.refreshes.take(refs, maxRefreshesPerTake)
	q.promoted = min(q.promoted, len(q.refreshes.refs))
	if len(q.refreshes.refs) > 0 {
		q.signal()
	}
	return refs
}

// urgentCount returns how many of the unfinished entries from take are urgent. They come first
// in its result.
func (q *refQueue) urgentCount() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return int(q.urgent.taken - q.urgent.done)
}

// finish marks the next n entries from take as done.
func (q *refQueue) finish(n int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.refreshes.finish(uint64(n) - q.urgent.finish(uint64(n)))
	q.wakeWaitersLocked()
}

// wakeWaitersLocked releases the waiters whose entries are all done. q.mu must be held.
func (q *refQueue) wakeWaitersLocked() {
	keep := q.waiters[:0]
	for _, w := range q.waiters {
		if w.urgent <= q.urgent.done && w.refreshes <= q.refreshes.done {
			close(w.done)
		} else {
			keep = append(keep, w)
		}
	}
	q.waiters = keep
}

// pruneLocked drops stale and duplicate references if the queue is long. q.mu must be
// held.
func (q *refQueue) pruneLocked() {
	if len(q.urgent.refs)+len(q.refreshes.refs) <= q.pruneLen {
		return
	}
	first, later := make([]*uint64, len(q.waiters)), make([]*uint64, len(q.waiters))
	for i := range q.waiters {
		first[i], later[i] = &q.waiters[i].urgent, &q.waiters[i].refreshes
	}
	waits := func(ref conntable.Ref) bool { return q.table.Mark(ref, q.kind) }
	q.urgent.prune(waits, first)
	q.refreshes.prune(waits, later)
	for _, l := range []*lane{&q.urgent, &q.refreshes} {
		for _, ref := range l.refs {
			q.table.Unmark(ref, q.kind)
		}
	}
	// The duplicates were dropped from the lane of refreshes.
	q.promoted = 0
	q.pruneLen = max(minPruneLen, 2*(len(q.urgent.refs)+len(q.refreshes.refs)))
	q.wakeWaitersLocked()
}

// waitFlushed waits until all entries pushed so far are done.
func (q *refQueue) waitFlushed(ctx context.Context) error {
	q.mu.Lock()
	if q.isIdleLocked() {
		q.mu.Unlock()
		return nil
	}
	w := flushWaiter{q.urgent.pushed, q.refreshes.pushed, make(chan struct{})}
	q.waiters = append(q.waiters, w)
	q.mu.Unlock()
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-w.done:
		return nil
	}
}

// progress returns how many entries are pending, and how many are done.
func (q *refQueue) progress() (waiting int, done uint64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	done = q.urgent.done + q.refreshes.done
	return int(q.urgent.pushed + q.refreshes.pushed - done), done
}

// pushResult pushes a merged entry onto the lane that fits res. queued means that the
// table has just marked it for this queue; otherwise it may be waiting already.
func (q *refQueue) pushResult(res *conntable.Result, queued bool) {
	switch {
	case queued && res.Refresh:
		q.pushRefresh(res.Ref)
	case queued:
		q.push(res.Ref)
	case !res.Refresh && res.Outcome == conntable.Updated:
		q.promote(res.Ref)
	}
}

// pushResults is Offer for many results, under one lock.
func (q *refQueue) pushResults(results []conntable.Result) {
	q.mu.Lock()
	before := len(q.urgent.refs) + len(q.refreshes.refs)
	for i := range results {
		switch res := &results[i]; {
		case res.Queued&q.kind != 0 && res.Refresh:
			q.refreshes.push(res.Ref)
		case res.Queued&q.kind != 0:
			q.urgent.push(res.Ref)
		case !res.Refresh && res.Outcome == conntable.Updated:
			q.promoteLocked(res.Ref)
		}
	}
	more := len(q.urgent.refs)+len(q.refreshes.refs) > before
	q.pruneLocked()
	q.mu.Unlock()
	if more {
		q.signal()
	}
}

// pushAllUrgent pushes the results that the table has just marked for this queue.
func (q *refQueue) pushAllUrgent(results []conntable.Result) {
	for i := range results {
		if results[i].Queued&q.kind != 0 {
			q.push(results[i].Ref)
		}
	}
}

// A lane is a first-in, first-out list. It counts the entries that were pushed, taken by the
// reader, and done.
type lane struct {
	refs   []conntable.Ref
	pushed uint64
	taken  uint64
	done   uint64
}

func (l *lane) push(ref conntable.Ref) {
	l.refs = append(l.refs, ref)
	l.pushed++
}

// take moves up to n references to the end of buf.
func (l *lane) take(buf []conntable.Ref, n int) []conntable.Ref {
	n = min(n, len(l.refs))
	buf = append(buf, l.refs[:n]...)
	l.taken += uint64(n)
	rest := l.refs[n:]
	if len(rest) <= n {
		// Move a short rest to the front, to reuse the buffer. Moving a long one every
		// time would take quadratic time.
		rest = l.refs[:copy(l.refs, rest)]
	}
	l.refs = rest
	return buf
}

// finish marks up to n of the taken entries as done, and returns how many.
func (l *lane) finish(n uint64) uint64 {
	n = min(n, l.taken-l.done)
	l.done += n
	return n
}

// prune drops entries that no longer wait. upTo holds positions in the lane,
// ascending, and is adjusted to match.
func (l *lane) prune(waits func(conntable.Ref) bool, upTo []*uint64) {
	refs := l.refs
	l.refs = refs[:0]
	for i, ref := range refs {
		for len(upTo) > 0 && *upTo[0] <= l.taken+uint64(i) {
			*upTo[0] = min(*upTo[0], l.taken+uint64(len(l.refs)))
			upTo = upTo[1:]
		}
		if waits(ref) {
			l.refs = append(l.refs, ref)
		}
	}
	l.pushed = l.taken + uint64(len(l.refs))
	for _, p := range upTo {
		*p = min(*p, l.pushed)
	}
}
