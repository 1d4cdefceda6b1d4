package cli

import (
	"fmt"
	"sync"
	"time"
)

const (
	// maxQueuedBytes bounds the lines that wait to be written.
	maxQueuedBytes = 1 << 20
	// flushTimeout is how long an exiting program waits for the queued log lines to be
	// written.
	flushTimeout = time.Second
)

// A logQueue accepts lines without blocking, and writes them on its own goroutine. A
// log's reader may stall: a scrolled terminal, a pipe, syslog on a full disk. That
// must not cost a director its lease.
//
// A full queue drops lines, and logs their number later.
type logQueue struct {
	mu           sync.Mutex
	changed      *sync.Cond
	lines        []logLine
	queuedBytes  int
	droppedLines int
	// writeDropNotice writes the warning about dropped lines. It is the write function of the
	// last dropped line.
	writeDropNotice func(string) error
	closed          bool
	// flushed is closed when the queue is closed and all its lines are written.
	flushed chan struct{}
}

// A logLine is a text and the function that writes it. Write errors are ignored, since they
// cannot be logged.
type logLine struct {
	write func(string) error
	text  string
}

func newLogQueue() *logQueue {
	q := &logQueue{flushed: make(chan struct{})}
	q.changed = sync.NewCond(&q.mu)
	go q.run()
	return q
}

func (q *logQueue) enqueue(l logLine) {
	q.mu.Lock()
	defer q.mu.Unlock()
	switch {
	case q.closed:
		return
	case q.queuedBytes+len(l.text) > maxQueuedBytes:
		q.droppedLines++
		q.writeDropNotice = l.write
	default:
		q.lines = append(q.lines, l)
		q.queuedBytes += len(l.text)
	}
	q.changed.Signal()
}

// run writes lines until the queue is closed and empty. Lines count against maxQueuedBytes
// until they are written.
func (q *logQueue) run() {
	defer close(q.flushed)
	var batch []logLine
	for {
		var dropped int
		var to func(string) error
		batch, dropped, to = q.takeBatch(batch)
		if len(batch) == 0 && dropped == 0 {
			return
		}
		for i := range batch {
			_ = batch[i].write(batch[i].text)
			q.markWritten(len(batch[i].text))
		}
		clear(batch)
		if dropped > 0 {
			_ = to(fmt.Sprintf("level=WARN msg=\"log reader too slow; lines dropped\" lines_dropped=%d\n", dropped))
		}
	}
}

// takeBatch waits for lines. It returns them, the number of dropped lines, and the writer
// for that number. It returns nothing once the queue is closed and empty. It reuses
// the memory of old.
func (q *logQueue) takeBatch(old []logLine) (batch []logLine, dropped int, to func(string) error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for len(q.lines) == 0 && q.droppedLines == 0 && !q.closed {
		q.changed.Wait()
	}
	batch, q.lines = q.lines, old[:0]
	dropped, q.droppedLines = q.droppedLines, 0
	return batch, dropped, q.writeDropNotice
}

func (q *logQueue) markWritten(bytes int) {
	q.mu.Lock()
	q.queuedBytes -= bytes
	q.mu.Unlock()
}

// close waits until all lines are written, at most for flushTimeout.
func (q *logQueue) close() {
	q.mu.Lock()
	q.closed = true
	q.changed.Signal()
	q.mu.Unlock()
	timer := time.NewTimer(flushTimeout)
	defer timer.Stop()
	select {
	case <-q.flushed:
	case <-timer.C:
	}
}

// A queueWriter queues each Write as one line.
type queueWriter struct {
	queue *logQueue
	write func(string) error
}

func (w queueWriter) Write(p []byte) (int, error) {
	w.queue.enqueue(logLine{w.write, string(p)})
	return len(p), nil
}
