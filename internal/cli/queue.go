package cli

import (
	"fmt"
	"sync"
	"time"
)

const (
	// maxWaiting is how many bytes of log may be queued.
	maxWaiting = 1 << 20
	// closeWithin is how long an exiting program waits for the queue.
	closeWithin = time.Second
)

// A queue accepts lines without blocking, and writes them on its own goroutine. A
// log's reader may stall: a scrolled terminal, a pipe, syslog on a full disk. That
// must not cost a director its lease.
//
// A full queue drops lines, and logs their number later.
type queue struct {
	mu      sync.Mutex
	more    *sync.Cond
	lines   []line
	bytes   int
	dropped int
	last    func(string) error // the writer of the last dropped line
	closed  bool
	empty   chan struct{} // closed when all is written after close
}

// A line is a text and its writer. Write errors are ignored: they cannot be logged.
type line struct {
	to   func(string) error
	text string
}

func newQueue() *queue {
	q := &queue{empty: make(chan struct{})}
	q.more = sync.NewCond(&q.mu)
	go q.run()
	return q
}

func (q *queue) put(l line) {
	q.mu.Lock()
	defer q.mu.Unlock()
	switch {
	case q.closed:
		return
	case q.bytes+len(l.text) > maxWaiting:
		q.dropped++
		q.last = l.to
	default:
		q.lines = append(q.lines, l)
		q.bytes += len(l.text)
	}
	q.more.Signal()
}

// run writes lines until the queue is closed and empty. Lines count as waiting until
// they are written.
func (q *queue) run() {
	defer close(q.empty)
	var batch []line
	for {
		var dropped int
		var to func(string) error
		batch, dropped, to = q.take(batch)
		if len(batch) == 0 && dropped == 0 {
			return
		}
		for i := range batch {
			_ = batch[i].to(batch[i].text)
			q.wrote(len(batch[i].text))
		}
		clear(batch)
		if dropped > 0 {
			_ = to(fmt.Sprintf("level=WARN msg=\"log reader too slow; lines dropped\" lines_dropped=%d\n", dropped))
		}
	}
}

// take waits for lines. It returns them, the number of dropped lines, and the writer
// for that number. It returns nothing once the queue is closed and empty. It reuses
// the memory of old.
func (q *queue) take(old []line) (batch []line, dropped int, to func(string) error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for len(q.lines) == 0 && q.dropped == 0 && !q.closed {
		q.more.Wait()
	}
	batch, q.lines = q.lines, old[:0]
	dropped, q.dropped = q.dropped, 0
	return batch, dropped, q.last
}

func (q *queue) wrote(bytes int) {
	q.mu.Lock()
	q.bytes -= bytes
	q.mu.Unlock()
}

// close waits until all lines are written, at most for closeWithin.
func (q *queue) close() {
	q.mu.Lock()
	q.closed = true
	q.more.Signal()
	q.mu.Unlock()
	timer := time.NewTimer(closeWithin)
	defer timer.Stop()
	select {
	case <-q.empty:
	case <-timer.C:
	}
}

// A queueWriter queues each Write as one line.
type queueWriter struct {
	q  *queue
	to func(string) error
}

func (w queueWriter) Write(p []byte) (int, error) {
	w.q.put(line{w.to, string(p)})
	return len(p), nil
}
