package engine

import (
	"context"
	"sync"

	"saru/conntable"
	"saru/internal/base/task"
)

// maxRefreshesPerBatch bounds the refreshes taken at once, so that they do not delay urgent
// updates.
const maxRefreshesPerBatch = 2048

// minPruneLen is the length up to which a queue is never searched for stale and duplicate
// references.
const minPruneLen = 1 << 20

// A refQueue holds references to entries for one reader. The table ensures that no
// entry is queued twice. An entry that expires leaves a stale reference, and these
// pile up while the reader is blocked. So a long queue is pruned whenever it has
// doubled. It never exceeds minPruneLen or twice the table's size, whichever is more.
//
// A queue has two lanes. New connections and state changes are urgent and go first.
// Bulk work goes after them: refreshes, deletions, pulls and repairs. If an entry in the second
// lane changes, it is added to the first too; the reader skips it the second time.
type refQueue struct {
	table  *conntable.Table
	kind   conntable.Queue
	bypass bypass

	mu sync.Mutex
	// pruneThreshold is the length above which stale and duplicate references are next
	// dropped.
	pruneThreshold int
	urgentLane     queueLane
	refreshLane    queueLane
	// promotedCount counts the entries that were pushed to urgentLane although they may also
	// wait in refreshLane. It is at most the length of refreshLane.
	promotedCount int
	flushWaiters  []flushWaiter
	// readable holds a token while there may be something to read.
	readable chan struct{}
	// awaited gets a token when waitFlushed begins to wait, so that the reader delays nothing.
	awaited chan struct{}
}

// A flushWaiter is a pending call of waitFlushed. It waits until each lane's count of finished
// entries has reached its target.
type flushWaiter struct {
	urgentDoneTarget, refreshDoneTarget uint64
	done                                chan struct{}
}

// newRefQueue returns an empty queue for the entries that table marks with kind.
func newRefQueue(table *conntable.Table, kind conntable.Queue) *refQueue {
	return &refQueue{table: table, kind: kind, pruneThreshold: minPruneLen, readable: make(chan struct{}, 1), awaited: make(chan struct{}, 1)}
}

// readableChan delivers a token when there may be entries to read.
func (q *refQueue) readableChan() <-chan struct{} { return q.readable }

// push adds an urgent entry.
func (q *refQueue) push(ref conntable.Ref) {
	q.mu.Lock()
	q.urgentLane.push(ref)
	q.pruneLocked()
	q.mu.Unlock()
	q.wakeReader()
}

// pushRefresh queues an entry that the reader gets after the urgent ones.
func (q *refQueue) pushRefresh(ref conntable.Ref) {
	q.mu.Lock()
	q.refreshLane.push(ref)
	q.pruneLocked()
	q.mu.Unlock()
	q.wakeReader()
}

// promoteToUrgent adds a queued entry to the urgent lane, in case it waits among the
// refreshes.
func (q *refQueue) promoteToUrgent(ref conntable.Ref) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.promoteToUrgentLocked(ref)
}

func (q *refQueue) promoteToUrgentLocked(ref conntable.Ref) {
	if q.promotedCount < len(q.refreshLane.refs) {
		q.promotedCount++
		q.urgentLane.push(ref)
	}
}

func (q *refQueue) wakeReader() {
	task.Wake(q.readable)
}

// isIdle reports whether no entry is waiting or in progress.
func (q *refQueue) isIdle() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.isIdleLocked()
}

func (q *refQueue) isIdleLocked() bool {
	return q.urgentLane.doneCount == q.urgentLane.pushedCount && q.refreshLane.doneCount == q.refreshLane.pushedCount
}

// len is how many entries wait.
func (q *refQueue) len() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.urgentLane.refs) + len(q.refreshLane.refs)
}

// dequeueBatch removes and returns all urgent entries in order, then up to
// maxRefreshesPerBatch refreshes. The queue keeps buf for reuse. The caller must call markDone
// for all of them before the next dequeueBatch.
func (q *refQueue) dequeueBatch(buf []conntable.Ref) []conntable.Ref {
	q.mu.Lock()
	defer q.mu.Unlock()
	refs := q.urgentLane.refs
	q.urgentLane.dequeuedCount += uint64(len(refs))
	q.urgentLane.refs = buf[:0]
	refs = q.refreshLane.dequeueInto(refs, maxRefreshesPerBatch)
	q.promotedCount = min(q.promotedCount, len(q.refreshLane.refs))
	if len(q.refreshLane.refs) > 0 {
		q.wakeReader()
	}
	return refs
}

// urgentInProgress returns how many entries from dequeueBatch are urgent and not yet done.
// They come first in its result.
func (q *refQueue) urgentInProgress() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return int(q.urgentLane.dequeuedCount - q.urgentLane.doneCount)
}

// markDone records that the reader has processed the next n entries from dequeueBatch, and
// wakes callers of waitFlushed.
func (q *refQueue) markDone(n int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.refreshLane.markDone(uint64(n) - q.urgentLane.markDone(uint64(n)))
	q.wakeWaitersLocked()
}

// wakeWaitersLocked releases the waiters whose entries are all done. q.mu must be held.
func (q *refQueue) wakeWaitersLocked() {
	keep := q.flushWaiters[:0]
	for _, w := range q.flushWaiters {
		if w.urgentDoneTarget <= q.urgentLane.doneCount && w.refreshDoneTarget <= q.refreshLane.doneCount {
			close(w.done)
		} else {
			keep = append(keep, w)
		}
	}
	q.flushWaiters = keep
}

// pruneLocked drops stale and duplicate references if the queue is long. q.mu must be
// held.
func (q *refQueue) pruneLocked() {
	n := len(q.urgentLane.refs) + len(q.refreshLane.refs)
	// A join queues a whole table. Searching that would find nothing, and hold new connections up.
	if n <= q.pruneThreshold || n > minPruneLen && n <= 2*q.table.Len() {
		return
	}
	first, later := make([]*uint64, len(q.flushWaiters)), make([]*uint64, len(q.flushWaiters))
	for i := range q.flushWaiters {
		first[i], later[i] = &q.flushWaiters[i].urgentDoneTarget, &q.flushWaiters[i].refreshDoneTarget
	}
	waits := func(ref conntable.Ref) bool { return q.table.Mark(ref, q.kind) }
	q.urgentLane.prune(waits, first)
	q.refreshLane.prune(waits, later)
	for _, l := range []*queueLane{&q.urgentLane, &q.refreshLane} {
		for _, ref := range l.refs {
			q.table.Unmark(ref, q.kind)
		}
	}
	// The duplicates were dropped from the lane of refreshes.
	q.promotedCount = 0
	q.pruneThreshold = max(minPruneLen, 2*(len(q.urgentLane.refs)+len(q.refreshLane.refs)))
	q.wakeWaitersLocked()
}

// waitFlushed waits until all entries pushed so far are done.
func (q *refQueue) waitFlushed(ctx context.Context) error {
	q.mu.Lock()
	if q.isIdleLocked() {
		q.mu.Unlock()
		return nil
	}
	w := flushWaiter{q.urgentLane.pushedCount, q.refreshLane.pushedCount, make(chan struct{})}
	q.flushWaiters = append(q.flushWaiters, w)
	q.mu.Unlock()
	task.Wake(q.awaited)
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-w.done:
		return nil
	}
}

// waitingAndDoneCounts returns how many entries are pending, and how many are done.
func (q *refQueue) waitingAndDoneCounts() (waiting int, done uint64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	done = q.urgentLane.doneCount + q.refreshLane.doneCount
	return int(q.urgentLane.pushedCount + q.refreshLane.pushedCount - done), done
}

// checkIfBehind reports whether entries that were pushed before its last call are not done yet.
func (q *refQueue) checkIfBehind() (isBehind bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, l := range [...]*queueLane{&q.urgentLane, &q.refreshLane} {
		// Pruning lowers pushedCount.
		if l.doneCount < min(l.pushedAtLastCheck, l.pushedCount) {
			isBehind = true
		}
		l.pushedAtLastCheck = l.pushedCount
	}
	return isBehind
}

// pushResult queues the entry that a merge has changed: as a refresh if only its deadline
// changed, and otherwise as urgent. queued means that the table has just marked it for this
// queue; otherwise it may be waiting already.
func (q *refQueue) pushResult(res *conntable.Result, queued bool) {
	switch {
	case queued && res.Refresh:
		q.pushRefresh(res.Ref)
	case queued:
		q.push(res.Ref)
	case !res.Refresh && res.Outcome == conntable.Updated:
		q.promoteToUrgent(res.Ref)
	}
}

// pushResults is pushResult for many results, under one lock.
func (q *refQueue) pushResults(results []conntable.Result) {
	q.mu.Lock()
	before := len(q.urgentLane.refs) + len(q.refreshLane.refs)
	for i := range results {
		switch res := &results[i]; {
		case res.Queued&q.kind != 0 && res.Refresh:
			q.refreshLane.push(res.Ref)
		case res.Queued&q.kind != 0:
			q.urgentLane.push(res.Ref)
		case !res.Refresh && res.Outcome == conntable.Updated:
			q.promoteToUrgentLocked(res.Ref)
		}
	}
	more := len(q.urgentLane.refs)+len(q.refreshLane.refs) > before
	q.pruneLocked()
	q.mu.Unlock()
	if more {
		q.wakeReader()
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

// A queueLane is the first-in, first-out list of one priority in a refQueue. It counts the
// entries that were pushed, dequeued by the reader, and done.
type queueLane struct {
	refs          []conntable.Ref
	pushedCount   uint64
	dequeuedCount uint64
	doneCount     uint64
	// pushedAtLastCheck belongs to checkIfBehind.
	pushedAtLastCheck uint64
}

func (l *queueLane) push(ref conntable.Ref) {
	l.refs = append(l.refs, ref)
	l.pushedCount++
}

// dequeueInto moves up to n references to the end of buf.
func (l *queueLane) dequeueInto(buf []conntable.Ref, n int) []conntable.Ref {
	n = min(n, len(l.refs))
	buf = append(buf, l.refs[:n]...)
	l.dequeuedCount += uint64(n)
	rest := l.refs[n:]
	if len(rest) <= n {
		// Move a short rest to the front, to reuse the buffer. Moving a long one every
		// time would take quadratic time.
		rest = l.refs[:copy(l.refs, rest)]
	}
	l.refs = rest
	return buf
}

// markDone marks up to n of the taken entries as done, and returns how many.
func (l *queueLane) markDone(n uint64) uint64 {
	n = min(n, l.dequeuedCount-l.doneCount)
	l.doneCount += n
	return n
}

// prune drops the references for which waits returns false. upTo points to the targets of the
// flushWaiters, in ascending order; they are lowered to match the shorter lane.
func (l *queueLane) prune(waits func(conntable.Ref) bool, upTo []*uint64) {
	refs := l.refs
	l.refs = refs[:0]
	for i, ref := range refs {
		for len(upTo) > 0 && *upTo[0] <= l.dequeuedCount+uint64(i) {
			*upTo[0] = min(*upTo[0], l.dequeuedCount+uint64(len(l.refs)))
			upTo = upTo[1:]
		}
		if waits(ref) {
			l.refs = append(l.refs, ref)
		}
	}
	l.pushedCount = l.dequeuedCount + uint64(len(l.refs))
	for _, p := range upTo {
		*p = min(*p, l.pushedCount)
	}
}
