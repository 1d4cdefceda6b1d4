package daemons

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"golang.org/x/sync/errgroup"

	"saru/internal/base/task"
	"saru/internal/daemon/control"
	"saru/membership"
)

const (
	// maxQueuedBarriers bounds the barrier requests that wait to be sent to syncd. Further
	// requests are dropped, and their buckets then move without syncd's confirmation.
	maxQueuedBarriers = 64
	// maxConcurrentBarriers bounds the requests that syncd serves at a time.
	maxConcurrentBarriers = 8
	// barrierRetryWindow is how long a refused barrier is retried. The peer's syncd may have
	// just started, or may not exist.
	barrierRetryWindow   = 2 * time.Second
	barrierRetryInterval = 200 * time.Millisecond
)

// A SyncBarrier is a request to wait until the director that takes a bucket over has received
// the previous owner's connections through syncd.
type SyncBarrier struct {
	Token uint64
	// Peer is the name of the other director.
	Peer string
	// WaitsForPeerToCatchUp makes the barrier wait until Peer has this director's connections.
	// Otherwise it waits until this director has those of Peer.
	WaitsForPeerToCatchUp bool

	// OtherDirectors names the remaining directors, so that syncd does not mistake one for Peer.
	OtherDirectors []string
}

// A BarrierClient is the task that sends each SyncBarrier to the local syncd, and reports when
// the connections are in sync. If no syncd runs, it reports that at once.
type BarrierClient struct {
	log             *slog.Logger
	onBarrierPassed func(ctx context.Context, token uint64)
	client          *control.Client
	requests        chan SyncBarrier
	// halfOpenAnnounceRequests has a value while a call of AnnounceHalfOpenConns waits to be
	// served.
	halfOpenAnnounceRequests chan struct{}
	ready                    chan struct{}
}

// NewBarrierClient returns a BarrierClient for syncd's control socket. It calls reached with
// the token of each barrier that has passed.
func NewBarrierClient(log *slog.Logger, socket string, reached func(ctx context.Context, token uint64)) *BarrierClient {
	return &BarrierClient{
		log: log, onBarrierPassed: reached, client: control.NewClient(socket), requests: make(chan SyncBarrier, maxQueuedBarriers),
		halfOpenAnnounceRequests: make(chan struct{}, 1), ready: make(chan struct{}),
	}
}

// Ready is closed when requests are served.
func (b *BarrierClient) Ready() <-chan struct{} { return b.ready }

func (b *BarrierClient) String() string { return "barriers" }

// Request queues a barrier. It never blocks.
func (b *BarrierClient) Request(r SyncBarrier) {
	select {
	case b.requests <- r:
	default:
	}
}

// AnnounceHalfOpenConns asks syncd to announce half-open connections, because buckets are
// about to move. It never blocks.
func (b *BarrierClient) AnnounceHalfOpenConns() {
	// A request that is already pending covers these connections too.
	task.Wake(b.halfOpenAnnounceRequests)
}

// sendHalfOpenRequests sends the requests of AnnounceHalfOpenConns, one at a time.
func (b *BarrierClient) sendHalfOpenRequests(ctx context.Context) {
	lastLoggedError := ""
	for {
		select {
		case <-ctx.Done():
			return
		case <-b.halfOpenAnnounceRequests:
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
func (b *BarrierClient) Run(ctx context.Context) error {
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

func (b *BarrierClient) awaitBarrier(ctx context.Context, r SyncBarrier) {
	limited, cancel := context.WithTimeout(ctx, membership.DefaultBarrierWait)
	defer cancel()
	start := time.Now()
	for {
		err := b.client.Post(limited, "/barrier", map[string]any{"peer": r.Peer, "back": r.WaitsForPeerToCatchUp, "others": r.OtherDirectors}, nil)
		switch {
		case limited.Err() != nil:
			// The protocol has stopped waiting by itself, and counts that.
			return
		case err == nil:
			b.log.Debug("barrier", "peer", r.Peer, "back", r.WaitsForPeerToCatchUp, "took", time.Since(start))
		case !errors.Is(err, control.ErrNotRunning) && time.Since(start) < barrierRetryWindow:
			task.Pause(limited, barrierRetryInterval)
			continue
		default:
			b.log.Info("moving buckets without syncd's barrier; connections may arrive late", "peer", r.Peer, "back", r.WaitsForPeerToCatchUp, "err", err)
		}
		b.onBarrierPassed(ctx, r.Token)
		return
	}
}
