package syncd

import (
	"context"
	"sync"

	"saru/conntable"
)

// laterChunk bounds the refreshes taken at once, so that they do not delay urgent
// updates.
const laterChunk = 2048

// manyWait is the length above which a queue is pruned.
const manyWait = 1 << 20

// A queue holds references to entries for one reader. The table ensures that no
// entry is queued twice. An entry that expires leaves a stale reference, and these
// pile up while the reader is blocked. So a long queue is pruned whenever it has
// doubled. It never exceeds manyWait or twice the table's size, whichever is more.
//
// A queue has two lanes. New connections and state changes are urgent and go first.
// Refreshes only extend a deadline, and go after them. If an entry in the second
// lane changes, it is added to the first too; the reader skips it the second time.
type queue struct {
	table *conntable.Table
	kind  conntable.Queue

	mu        sync.Mutex
	many      int // length above which to prune
	first     lane
	later     lane
	overtaken int // entries also pushed to first; at most the length of later
	waiters   []waiter
	full      chan struct{} // has a token while there may be something to read
}

// A lane is first in, first out.
type lane struct {
	refs   []conntable.Ref
	pushed uint64
	taken  uint64
	done   uint64
}

type waiter struct {
	first, later uint64
	done         chan struct{}
}

// newQueue returns an empty queue for the entries that table marks with kind.
func newQueue(table *conntable.Table, kind conntable.Queue) *queue {
	return &queue{table: table, kind: kind, many: manyWait, full: make(chan struct{}, 1)}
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

// finish marks up to n of those taken as done, and returns how many.
func (l *lane) finish(n uint64) uint64 {
	n = min(n, l.taken-l.done)
	l.done += n
	return n
}

// Readable delivers a token when there may be entries to read.
func (q *queue) Readable() <-chan struct{} { return q.full }

// push adds an urgent entry.
func (q *queue) push(ref conntable.Ref) {
	q.mu.Lock()
	q.first.push(ref)
	q.prune()
	q.mu.Unlock()
	q.signal()
}

// pushLater pushes an entry that is not urgent.
func (q *queue) pushLater(ref conntable.Ref) {
	q.mu.Lock()
	q.later.push(ref)
	q.prune()
	q.mu.Unlock()
	q.signal()
}

// overtake adds a queued entry to the urgent lane, in case it waits among the
// refreshes.
func (q *queue) overtake(ref conntable.Ref) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.overtakeLocked(ref)
}

func (q *queue) overtakeLocked(ref conntable.Ref) {
	if q.overtaken < len(q.later.refs) {
		q.overtaken++
		q.first.push(ref)
	}
}

func (q *queue) signal() {
	select {
	case q.full <- struct{}{}:
	default:
	}
}

// idle reports whether no entry is waiting or in progress.
func (q *queue) idle() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.idleLocked()
}

func (q *queue) idleLocked() bool {
	return q.first.done == q.first.pushed && q.later.done == q.later.pushed
}

// size is how many entries wait.
func (q *queue) size() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.first.refs) + len(q.later.refs)
}

// swap returns all urgent entries in order, then up to laterChunk others. The queue
// keeps buf for reuse. The caller must finish all entries before the next swap.
func (q *queue) swap(buf []conntable.Ref) []conntable.Ref {
	q.mu.Lock()
	defer q.mu.Unlock()
	refs := q.first.refs
	q.first.taken += uint64(len(refs))
	q.first.refs = buf[:0]
	refs = q.later.take(refs, laterChunk)
	q.overtaken = min(q.overtaken, len(q.later.refs))
	if len(q.later.refs) > 0 {
		q.signal()
	}
	return refs
}

// firsts returns how many of the unfinished entries from swap are urgent. They come
// first in its result.
func (q *queue) firsts() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return int(q.first.taken - q.first.done)
}

// finish marks the next n entries from swap as done.
func (q *queue) finish(n int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.later.finish(uint64(n) - q.first.finish(uint64(n)))
	q.wake()
}

// wake releases the waiters whose entries are all done. q.mu must be held.
func (q *queue) wake() {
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
func (q *queue) prune() {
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

// flushed waits until all entries pushed so far are done.
func (q *queue) flushed(ctx context.Context) error {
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

// progress returns how many entries are pending, and how many are done.
func (q *queue) progress() (waiting int, done uint64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	done = q.first.done + q.later.done
	return int(q.first.pushed + q.later.pushed - done), done
}

// offer pushes a merged entry onto the lane that fits res. queued means that the
// table has just marked it for this queue; otherwise it may be waiting already.
func (q *queue) offer(res *conntable.Result, queued bool) {
	switch {
	case queued && res.Refresh:
		q.pushLater(res.Ref)
	case queued:
		q.push(res.Ref)
	case !res.Refresh && res.Outcome == conntable.Updated:
		q.overtake(res.Ref)
	}
}

// offerAll is offer for many results, under one lock.
func (q *queue) offerAll(results []conntable.Result) {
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

// pushAll pushes the results that the table has just marked for this queue.
func (q *queue) pushAll(results []conntable.Result) {
	for i := range results {
		if results[i].Queued&q.kind != 0 {
			q.push(results[i].Ref)
		}
	}
}
