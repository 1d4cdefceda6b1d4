package remote

import (
	"context"
	"fmt"
	"sync"
)

// maxQuestions and maxCommands leave two of a member's eight connections to gossip.
const maxQuestions = 2

// Turns queues the questions to each director, so that a burst is neither refused nor
// crowds gossip out. The zero value is ready.
type Turns struct {
	mu     sync.Mutex
	queues map[string]*queue // of the directors that are being asked
}

type queue struct {
	asking chan struct{}
	length int // with those that are asking
}

// Do calls ask when it is r's turn. A command does not wait: its receiver bounds those.
func (t *Turns) Do(ctx context.Context, r *Request, ask func() ([]byte, error)) ([]byte, error) {
	if r.Changes() {
		return ask()
	}
	q := t.grow(r.To, 1)
	defer t.grow(r.To, -1)
	select {
	case q.asking <- struct{}{}:
		defer func() { <-q.asking }()
		return ask()
	case <-ctx.Done():
		return nil, fmt.Errorf("%s has not answered earlier questions: %w", r.To, ctx.Err())
	}
}

func (t *Turns) grow(director string, by int) *queue {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.queues == nil {
		t.queues = map[string]*queue{}
	}
	q := t.queues[director]
	if q == nil {
		q = &queue{asking: make(chan struct{}, maxQuestions)}
		t.queues[director] = q
	}
	if q.length += by; q.length == 0 {
		delete(t.queues, director)
	}
	return q
}
