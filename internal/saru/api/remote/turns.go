package remote

import (
	"context"
	"fmt"
	"sync"
)

// maxConcurrentQueries bounds the queries in progress to one director. Version 0.2.0 allows a
// member eight connections. This limit and maxConcurrentCommands leave two of them to gossip.
const maxConcurrentQueries = 2

// A QueryLimiter queues the queries to each director, so that a burst is not refused and
// leaves connections for gossip. The zero value is ready.
type QueryLimiter struct {
	mu sync.Mutex
	// queueByDirector has an entry for each director with a query in progress.
	queueByDirector map[string]*queryQueue
}

type queryQueue struct {
	// slots holds a token for each query in progress.
	slots chan struct{}
	// length counts the queries that wait or are in progress.
	length int
}

// Do calls ask once a slot for r's receiver is free. A command does not wait, since the
// receiver limits commands itself.
func (l *QueryLimiter) Do(ctx context.Context, r *Request, ask func() ([]byte, error)) ([]byte, error) {
	if r.IsCommand() {
		return ask()
	}
	q := l.adjustQueueLength(r.To, 1)
	defer l.adjustQueueLength(r.To, -1)
	select {
	case q.slots <- struct{}{}:
		defer func() { <-q.slots }()
		return ask()
	case <-ctx.Done():
		return nil, fmt.Errorf("%s has not answered earlier questions: %w", r.To, ctx.Err())
	}
}

// adjustQueueLength adds by to the length of a director's queue, and returns the queue. An empty
// queue is deleted.
func (l *QueryLimiter) adjustQueueLength(director string, by int) *queryQueue {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.queueByDirector == nil {
		l.queueByDirector = map[string]*queryQueue{}
	}
	q := l.queueByDirector[director]
	if q == nil {
		q = &queryQueue{slots: make(chan struct{}, maxConcurrentQueries)}
		l.queueByDirector[director] = q
	}
	q.length += by
	if q.length == 0 {
		delete(l.queueByDirector, director)
	}
	return q
}
