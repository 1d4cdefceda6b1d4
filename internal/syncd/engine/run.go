package engine

import (
	"context"
	"log/slog"
	"time"

	"golang.org/x/sync/errgroup"

	"saru/conntable"
	"saru/internal/seal"
	"saru/internal/syncd/settings"
	"saru/internal/syncd/source"
	"saru/internal/task"
	"saru/syncproto/peer"
)

const expireInterval = time.Second

// maxClockSkew is by how much directors' wall clocks may differ
// (conntable.Table.RefuseLate).
const maxClockSkew = 12 * time.Hour

// Config configures an Engine. Limit, Saru, StartPeriod and Datagram are optional.
type Config struct {
	Node      string
	Keys      *seal.Keyring
	Transport peer.Transport
	Log       *slog.Logger
	// Limit is the most connections to mirror. 0 means settings.DefaultLimit.
	Limit int
	// Saru is the path of saru's control socket, which reports ownership. It may be empty.
	Saru string
	// StartPeriod and Datagram are passed on to peer.Config.
	StartPeriod time.Duration
	Datagram    int
}

// New returns an Engine. Call SetKernel before Run. The two steps are separate
// because a Kernel needs the Engine to report to as soon as it is opened.
func New(cfg Config) *Engine {
	if cfg.Limit == 0 {
		cfg.Limit = settings.DefaultLimit
	}
	self := conntable.NodeIDOf(cfg.Node)
	table := conntable.New(cfg.Limit)
	e := &Engine{
		log: cfg.Log, node: cfg.Node, saruSocket: cfg.Saru, self: self, clock: conntable.NewClock(self), kernelClock: newMonotonicClock(),
		table: table, toPeers: newRefQueue(table, conntable.ToPeers), toKernel: newRefQueue(table, conntable.ToKernel),
		scan: newStartupScan(), ready: make(chan struct{}), startedAt: time.Now(), handshakeScan: handshakeScan{lock: make(chan struct{}, 1)},
		watch: newServiceWatch(), expiries: pendingExpiries{overflow: map[source.Target]bool{}},
	}
	e.mergeBuffers.New = func() any { return new(mergeBuffer) }
	e.table.RefuseLate(e.clock, maxClockSkew)
	e.runStart.Store(e.clock.Now())
	e.audit = newAudit(e, threadCPUTime)
	e.session = peer.NewSession(peer.Config{
		Node: cfg.Node, Keys: cfg.Keys, Clock: e.clock, Transport: cfg.Transport, Log: cfg.Log,
		StartPeriod: cfg.StartPeriod, Datagram: cfg.Datagram, TellsFound: true,
		Received: func(sequence uint64) {
			if e.deferral != nil {
				e.deferral.HandleReceipt(sequence)
			}
		},
		Deliver: e.deliver, Ranked: e.table.RankedCursor, Walk: e.table.Walk, Len: e.table.Len,
	})
	return e
}

// Run mirrors until ctx ends. It first reads the kernel's existing entries, so that
// peers can pull them (start_scan.go).
func (e *Engine) Run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return e.scanKernel(ctx) })
	if !task.Await(ctx, e.scan.mayMirror) {
		return g.Wait()
	}
	e.readServices()
	g.Go(func() error { return e.session.Run(ctx) })
	g.Go(func() error { return e.runSender(ctx) })
	g.Go(func() error { return e.runInjector(ctx) })
	g.Go(func() error { return e.sendReceipts(ctx) })
	g.Go(func() error { return e.join(ctx) })
	g.Go(func() error { return task.Every(ctx, expireInterval, e.expire) })
	g.Go(func() error { return e.watchServices(ctx) })
	g.Go(func() error { return task.Every(ctx, replaceStepInterval, e.advanceReplacements) })
	g.Go(func() error { return e.audit.run(ctx) })
	g.Go(func() error { return e.runRefresher(ctx) })
	if e.saruSocket != "" {
		g.Go(func() error { return e.pollOwnership(ctx) })
	}
	g.Go(func() error { return e.runDigests(ctx) })
	g.Go(func() error {
		select {
		case <-e.session.Ready():
			close(e.ready)
		case <-ctx.Done():
		}
		return nil
	})
	return g.Wait()
}

// Ready is closed when the engine mirrors; it may not be synced yet.
func (e *Engine) Ready() <-chan struct{} { return e.ready }

func (e *Engine) String() string { return "engine" }

// expire drops expired entries, and does the other work that is due once a second. It renews
// the clock's shared version, which then is never older than a second, even while runSender is
// blocked.
func (e *Engine) expire() {
	e.clock.ResetShared()
	e.setCertainRunStart()
	e.updateEndRetention()
	e.expired.Add(uint64(e.table.Expire()))
}
