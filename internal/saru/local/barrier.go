package local

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"golang.org/x/sync/errgroup"

	"saru/internal/control"
	"saru/internal/task"
	"saru/membership"
)

const (
	// maxQueuedBarriers bounds the queue. A barrier that finds no room is dropped, and the
	// protocol goes on without its answer.
	maxQueuedBarriers = 64
	// maxConcurrentBarriers bounds the requests that syncd serves at a time.
	maxConcurrentBarriers = 8
	// barrierRetryWindow is how long a refused barrier is retried. The peer's syncd may have
	// just started, or may not exist.
	barrierRetryWindow   = 2 * time.Second
	barrierRetryInterval = 200 * time.Millisecond
)

// A Barrier is a request to wait until the taker of a bucket has the giver's
// connections.
type Barrier struct {
	Token uint64
	// Peer is the name of the other director.
	Peer string
	// Back reverses the barrier, so that it waits until Peer has this director's connections.
	Back bool

	// Others names the remaining directors, so that syncd does not mistake one for Peer.
	Others []string
}

// Barriers passes barriers to the local syncd, and reports when they are reached.
// Without a syncd they are reached at once. It is a task.
type Barriers struct {
	log       *slog.Logger
	onReached func(ctx context.Context, token uint64)
	client    *control.Client
	requests  chan Barrier
	// halfOpenPending has a value while a call of AnnounceHalfOpenConns waits to be served.
	halfOpenPending chan struct{}
	ready           chan struct{}
}

// NewBarriers returns Barriers for syncd's control socket. It calls reached with the
// token of each barrier that has passed.
func NewBarriers(log *slog.Logger, socket string, reached func(ctx context.Context, token uint64)) *Barriers {
	return &Barriers{
		log: log, onReached: reached, client: control.NewClient(socket), requests: make(chan Barrier, maxQueuedBarriers),
		halfOpenPending: make(chan struct{}, 1), ready: make(chan struct{}),
	}
}

// Ready is closed when requests are served.
func (b *Barriers) Ready() <-chan struct{} { return b.ready }

func (b *Barriers) String() string { return "barriers" }

// Request queues a barrier. It never blocks.
func (b *Barriers) Request(r Barrier) {
	select {
	case b.requests <- r:
	default:
	}
}

// AnnounceHalfOpenConns asks syncd to announce half-open connections, because buckets are
// about to move. It never blocks.
func (b *Barriers) AnnounceHalfOpenConns() {
	// A request that is already pending covers these connections too.
	task.Wake(b.halfOpenPending)
}

// sendHalfOpenRequests sends the requests of AnnounceHalfOpenConns, one at a time.
func (b *Barriers) sendHalfOpenRequests(ctx context.Context) {
	lastLoggedError := ""
	for {
		select {
		case <-ctx.Done():
			return
		case <-b.halfOpenPending:
		}
		limited, cancel := context.WithTimeout(ctx, membership.DefaultBarrierWait)
		var answer struct{ Told int }
		err := b.client.Post(limited, "/handshakes", nil, &answer)
		cancel()
		switch {
		case errors.Is(err, control.ErrNotRunning) || ctx.Err() != nil:
		// Do not log the same error twice a second while buckets move.
		case err != nil && err.Error() == lastLoggedError:
		case err != nil:
			lastLoggedError = err.Error()
			b.log.Info("cannot announce half-open connections before moving buckets; slow handshakes may fail", "err", err)
		default:
			lastLoggedError = ""
			b.log.Debug("announced half-open connections", "connections", answer.Told)
		}
	}
}

// Run serves until ctx ends.
func (b *Barriers) Run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(maxConcurrentBarriers + 1)
	g.Go(func() error { b.sendHalfOpenRequests(ctx); return nil })
	close(b.ready)
	for {
		select {
		case <-ctx.Done():
			return g.Wait()
		case r := <-b.requests:
			g.Go(func() error { b.awaitBarrier(ctx, r); return nil })
		}
	}
}

func (b *Barriers) awaitBarrier(ctx context.Context, r Barrier) {
	limited, cancel := context.WithTimeout(ctx, membership.DefaultBarrierWait)
	defer cancel()
	start := time.Now()
	for {
		err := b.client.Post(limited, "/barrier", map[string]any{"peer": r.Peer, "back": r.Back, "others": r.Others}, nil)
		switch {
		case limited.Err() != nil:
			// The protocol has stopped waiting by itself, and counts that.
			return
		case err == nil:
			b.log.Debug("barrier", "peer", r.Peer, "back", r.Back, "took", time.Since(start))
		case !errors.Is(err, control.ErrNotRunning) && time.Since(start) < barrierRetryWindow:
			task.Pause(limited, barrierRetryInterval)
			continue
		default:
			b.log.Info("moving buckets without syncd's barrier; connections may arrive late", "peer", r.Peer, "back", r.Back, "err", err)
		}
		b.onReached(ctx, r.Token)
		return
	}
}
