package remote

import (
	"context"
	"fmt"
	"sync"
)

// maxQueries and maxCommands together leave two of a member's eight connections to gossip.
const maxQueries = 2

// A QueryLimiter queues the queries to each director, so that a burst is not refused and
// leaves connections for gossip. The zero value is ready.
type QueryLimiter struct {
	mu sync.Mutex
	// queues has an entry for each director with a query in progress.
	queues map[string]*queryQueue
}

type queryQueue struct {
	// slots holds a token for each query in progress.
	slots chan struct{}
	// length counts the queries that wait or are in progress.
	length int
}

// Do calls ask once a slot for r's receiver is free. A command does not wait, since the
// receiver limits commands itself.
func (t *QueryLimiter) Do(ctx context.Context, r *Request, ask func() ([]byte, error)) ([]byte, error) {
	if r.IsCommand() {
		return ask()
	}
	q := t.resizeQueue(r.To, 1)
	defer t.resizeQueue(r.To, -1)
	select {
	case q.slots <- struct{}{}:
		defer func() { <-q.slots }()
		return ask()
	case <-ctx.Done():
		return nil, fmt.Errorf("%s has not answered earlier questions: %w", r.To, ctx.Err())
	}
}

// resizeQueue adds by to the length of a director's queue, and returns the queue. An empty
// queue is deleted.
func (t *QueryLimiter) resizeQueue(director string, by int) *queryQueue {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.queues == nil {
		t.queues = map[string]*queryQueue{}
	}
	q := t.queues[director]
	if q == nil {
		q = &queryQueue{slots: make(chan struct{}, maxQueries)}
		t.queues[director] = q
	}
	if q.length += by; q.length == 0 {
		delete(t.queues, director)
	}
	return q
}
