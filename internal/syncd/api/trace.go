package api

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"saru/conntable"
)

const (
	// MaxTraceClients bounds the concurrent trace clients.
	MaxTraceClients = 8
	// TraceBufferLen is each client's queue length. Further events are dropped and
	// counted.
	TraceBufferLen = 4096
)

// A Tracer copies updates to trace clients. Without clients it costs one atomic
// read.
type Tracer struct {
	clients atomic.Int32
	mu      sync.Mutex
	all     []*traceClient
}

type traceClient struct {
	pick    func(*conntable.Record) bool
	paths   []TracePath // all if empty
	events  chan tracedUpdate
	dropped atomic.Uint64
}

type tracedUpdate struct {
	at   time.Time
	path TracePath
	what string
	r    conntable.Record
}

// On reports whether there is a client.
func (t *Tracer) On() bool { return t.clients.Load() > 0 }

// passed sends r to the clients whose filters match.
func (t *Tracer) passed(path TracePath, what string, r *conntable.Record) {
	now := time.Now()
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, l := range t.all {
		if len(l.paths) > 0 && !slices.Contains(l.paths, path) || !l.pick(r) {
			continue
		}
		select {
		case l.events <- tracedUpdate{now, path, what, *r}:
		default:
			l.dropped.Add(1)
		}
	}
}

// Merged traces a record with the outcome of its merge.
func (t *Tracer) Merged(path TracePath, r *conntable.Record, res *conntable.Result) {
	what := res.Outcome.String()
	switch {
	case res.Outcome == conntable.Extended:
		what = "refresh"
	case res.Outcome != conntable.Added && res.Outcome != conntable.Updated:
	case r.Deleted:
		what = "close"
	case res.Outcome == conntable.Added || res.Prev.Deleted:
		what = "new"
	case res.Prev.State != r.State || !res.Prev.SameTo:
		what = "change"
	default:
		what = "refresh"
	}
	t.passed(path, what, r)
}

// Outgoing traces an outgoing record, whose previous state is not needed.
func (t *Tracer) Outgoing(path TracePath, r *conntable.Record) {
	if r.Deleted {
		t.passed(path, "close", r)
	} else {
		t.passed(path, "state", r)
	}
}

func (t *Tracer) add(l *traceClient) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.all) >= MaxTraceClients {
		return false
	}
	t.all = append(t.all, l)
	t.clients.Add(1)
	return true
}

func (t *Tracer) remove(l *traceClient) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.all = slices.DeleteFunc(t.all, func(x *traceClient) bool { return x == l })
	t.clients.Add(-1)
}
