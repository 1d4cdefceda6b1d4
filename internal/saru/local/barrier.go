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
	// barriersWaiting bounds the barriers that wait to be asked for; the
	// protocol goes on without the answer of one that finds no room.
	barriersWaiting = 64
	// barriersAtOnce bounds the questions that syncd has at a time.
	barriersAtOnce = 8
	// refusedFor is how long a refused barrier is retried. The peer's syncd may have
	// just started, or may not exist.
	refusedFor   = 2 * time.Second
	refusedAgain = 200 * time.Millisecond
)

// A Barrier is a request to wait until the taker of a bucket has the giver's
// connections.
type Barrier struct {
	Token uint64
	Peer  string // its name
	Back  bool   // of membership.Action.Back

	// Others names the remaining directors, so that syncd does not mistake one for Peer.
	Others []string
}

// Barriers passes barriers to the local syncd, and reports when they are reached.
// Without a syncd they are reached at once. It is a task.
type Barriers struct {
	log      *slog.Logger
	reached  func(ctx context.Context, token uint64)
	client   *control.Client
	requests chan Barrier
	half     chan struct{} // a call of Handshakes is pending
	up       chan struct{}
}

// NewBarriers returns Barriers for syncd's control socket. It calls reached with the
// token of each barrier that has passed.
func NewBarriers(log *slog.Logger, socket string, reached func(ctx context.Context, token uint64)) *Barriers {
	return &Barriers{
		log: log, reached: reached, client: control.NewClient(socket), requests: make(chan Barrier, barriersWaiting),
		half: make(chan struct{}, 1), up: make(chan struct{}),
	}
}

// Ready is closed when requests are served.
func (b *Barriers) Ready() <-chan struct{} { return b.up }

func (b *Barriers) String() string { return "barriers" }

// Request queues a barrier. It never blocks.
func (b *Barriers) Request(r Barrier) {
	select {
	case b.requests <- r:
	default:
	}
}

// Handshakes asks syncd to announce half-open connections, because buckets are about to
// move. It never blocks.
func (b *Barriers) Handshakes() {
	task.Wake(b.half) // the question that waits covers these too
}

// sendHandshakes sends the requests of Handshakes, one at a time.
func (b *Barriers) sendHandshakes(ctx context.Context) {
	why := "" // the last error logged
	for {
		select {
		case <-ctx.Done():
			return
		case <-b.half:
		}
		limited, cancel := context.WithTimeout(ctx, membership.DefaultBarrierWait)
		var told struct{ Told int }
		err := b.client.Post(limited, "/handshakes", nil, &told)
		cancel()
		switch {
		case errors.Is(err, control.ErrNotRunning) || ctx.Err() != nil:
		case err != nil && err.Error() == why: // twice a second while buckets move
		case err != nil:
			why = err.Error()
			b.log.Info("cannot announce half-open connections before moving buckets; slow handshakes may fail", "err", err)
		default:
			why = ""
			b.log.Debug("announced half-open connections", "connections", told.Told)
		}
	}
}

// Run serves until ctx ends.
func (b *Barriers) Run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(barriersAtOnce + 1)
	g.Go(func() error { b.sendHandshakes(ctx); return nil })
	close(b.up)
	for {
		select {
		case <-ctx.Done():
			return g.Wait()
		case r := <-b.requests:
			g.Go(func() error { b.wait(ctx, r); return nil })
		}
	}
}

func (b *Barriers) wait(ctx context.Context, r Barrier) {
	limited, cancel := context.WithTimeout(ctx, membership.DefaultBarrierWait)
	defer cancel()
	start := time.Now()
	for {
		err := b.client.Post(limited, "/barrier", map[string]any{"peer": r.Peer, "back": r.Back, "others": r.Others}, nil)
		switch {
		case limited.Err() != nil:
			return // the protocol has stopped waiting by itself, and counts it
		case err == nil:
			b.log.Debug("barrier", "peer", r.Peer, "back", r.Back, "took", time.Since(start))
		case !errors.Is(err, control.ErrNotRunning) && time.Since(start) < refusedFor:
			task.Pause(limited, refusedAgain)
			continue
		default:
			b.log.Info("moving buckets without syncd's barrier; connections may arrive late", "peer", r.Peer, "back", r.Back, "err", err)
		}
		b.reached(ctx, r.Token)
		return
	}
}
