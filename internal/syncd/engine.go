package syncd

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"saru/conntable"
	"saru/internal/ownership"
	"saru/internal/seal"
	"saru/internal/suspend"
	"saru/internal/task"
	"saru/ipvs"
	"saru/syncproto/peer"
)

// DefaultLimit is the mirror's default capacity, in connections.
const DefaultLimit = 4 << 20

const (
	// flushWindow is how long updates are batched after a flush. On a quiet system
	// nothing waits.
	flushWindow = 2 * time.Millisecond
	// flushChunk is how many records the session gets at once. If that many are
	// waiting, flush skips the window.
	flushChunk = 2048
)

const (
	// injectChunk is how many entries are taken off the kernel's queue at once.
	injectChunk = 255
	// injectAgain is the pause after a failed injection.
	injectAgain = time.Second
)

const expireEvery = time.Second

const servicesEvery = 2 * time.Second

const (

	// Digests cover the versions older than digestAge. They are made at multiples of
	// digestEvery on the cluster's clock.
	digestEvery = conntable.HorizonTick * time.Microsecond
	digestAge   = 2 * time.Second
)

// agreePatience is how long a joining node waits, after its pulls, for its
// digests to match the peers'.
const agreePatience = 30 * time.Second

// lateSlack is by how much directors' wall clocks may differ
// (conntable.Table.RefuseLate).
const lateSlack = 12 * time.Hour

// Config configures an Engine. Limit, Saru, StartPeriod and Datagram are optional.
type Config struct {
	Node        string
	Keys        *seal.Keyring
	Transport   peer.Transport
	Log         *slog.Logger
	Limit       int           // of connections mirrored; 0: DefaultLimit
	Saru        string        // saru's control socket, for ownership; "": none
	StartPeriod time.Duration // see peer.Config
	Datagram    int           // see peer.Config
}

// An Engine mirrors the kernel's connections to the peers and theirs to the
// kernel. It is a task.
type Engine struct {
	log     *slog.Logger
	node    string
	self    conntable.NodeID
	table   *conntable.Table // the mirror
	session *peer.Session
	kernel  Kernel
	filter  atomic.Pointer[ServiceFilter]

	// Time and versions.
	clock   *conntable.Clock
	born    atomic.Uint64 // our versions below this clock are from an earlier run
	sure    atomic.Uint64 // our versions from this clock on are surely from this run; 0: not known yet
	mono    monotonic
	horizon atomic.Uint64 // of the newest digests
	sleep   suspend.Clock
	woke    atomic.Pointer[time.Time] // after the last suspension; nil: there was none

	// The start.
	started time.Time
	finding *finding
	up      chan struct{}
	synced  atomic.Bool

	// From the kernel to the peers.
	capture  capture
	toPeers  *queue
	missed   time.Time // when a peer was last missing; used only by expire
	halfOpen handshakes
	deferral *deferral // nil if first packets are not held back

	// From the peers to the kernel.
	deliveries sync.Pool // of *delivery: several goroutines deliver
	toKernel   *queue
	taken      []conntable.Record        // used only by injectSome
	undeleted  []conntable.Key           // failed deletions; used only by inject's goroutine
	leftAlone  atomic.Pointer[time.Time] // when a deletion last failed; nil: never
	lately     lately
	services   atomic.Pointer[Services]
	servers    atomic.Pointer[servers] // of services
	templates  templates

	// Ownership and repair.
	saru     string // its socket, "" if it is not asked
	owner    ownership.Feed
	insisted insisted
	audit    *audit

	// Both are nil without legacy directors.
	bridge   *Bridge
	toLegacy *queue

	// For the operator.
	counters
	trace   tracer
	unread  atomic.Pointer[string]               // see SetWarning
	skipped atomic.Pointer[ipvs.UnreadableError] // by the last reading of the kernel's table
}

// counters count records since the start. Status and Scrape report them.
type counters struct {
	captured   atomic.Uint64
	found      atomic.Uint64
	outcomes   [conntable.Outcomes]atomic.Uint64 // of the peers' records
	shed       atomic.Uint64                     // our own records that found the table full
	injected   atomic.Uint64
	outrun     atomic.Uint64 // not injected: a local update was newer
	refused    atomic.Uint64 // failed injections and deletions
	reinjected atomic.Uint64
	expired    atomic.Uint64
	suppressed atomic.Uint64 // refreshes that were not announced
	retold     atomic.Uint64 // refreshed before peers would expire them
	handshakes atomic.Uint64 // announced because saru gave buckets away
	heldBack   atomic.Uint64 // records whose real server is unknown here
	contests   atomic.Uint64 // peers' records against connections that are served here
	filtered   atomic.Uint64 // of services that are not mirrored
}

// New returns an Engine. Call SetKernel before Run. The two steps are separate
// because a Kernel needs the Engine to report to as soon as it is opened.
func New(cfg Config) *Engine {
	if cfg.Limit == 0 {
		cfg.Limit = DefaultLimit
	}
	self := conntable.NodeIDOf(cfg.Node)
	table := conntable.New(cfg.Limit)
	e := &Engine{
		log: cfg.Log, node: cfg.Node, saru: cfg.Saru, self: self, clock: conntable.NewClock(self), mono: newMonotonic(),
		table: table, toPeers: newQueue(table, conntable.ToPeers), toKernel: newQueue(table, conntable.ToKernel),
		finding: newFinding(), up: make(chan struct{}), started: time.Now(), halfOpen: handshakes{turn: make(chan struct{}, 1)},
	}
	e.deliveries.New = func() any { return new(delivery) }
	e.table.RefuseLate(e.clock, lateSlack)
	e.born.Store(e.clock.Now())
	e.audit = newAudit(e, threadCPU)
	e.session = peer.NewSession(peer.Config{
		Node: cfg.Node, Keys: cfg.Keys, Clock: e.clock, Transport: cfg.Transport, Log: cfg.Log,
		StartPeriod: cfg.StartPeriod, Datagram: cfg.Datagram, TellsFound: true,
		Received: func(sequence uint64) {
			if e.deferral != nil {
				e.deferral.received(sequence)
			}
		},
		Deliver: e.deliver, Ranked: e.table.Ranked, Walk: e.table.Walk, Len: e.table.Len,
	})
	return e
}

// SetKeys replaces the keys used with the peers.
func (e *Engine) SetKeys(kr *seal.Keyring) { e.session.SetKeys(kr) }

// SetKernel sets the kernel to mirror.
func (e *Engine) SetKernel(k Kernel) { e.kernel = k }

// Run mirrors until ctx ends. It first reads the kernel's existing entries, so that
// peers can pull them (found.go).
func (e *Engine) Run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return e.takeFound(ctx) })
	if !await(ctx, e.finding.first) {
		return g.Wait()
	}
	e.watchServices()
	g.Go(func() error { return e.session.Run(ctx) })
	g.Go(func() error { return e.flush(ctx) })
	g.Go(func() error { return e.inject(ctx) })
	g.Go(func() error { return e.giveReceipts(ctx) })
	g.Go(func() error { return e.join(ctx) })
	g.Go(func() error { return every(ctx, expireEvery, e.expire) })
	g.Go(func() error { return every(ctx, servicesEvery, e.watchServices) })
	g.Go(func() error { return every(ctx, templatesEvery, e.replaceTemplates) })
	g.Go(func() error { return e.audit.run(ctx) })
	g.Go(func() error { return e.tellInTime(ctx) })
	if e.saru != "" {
		g.Go(func() error { return e.followOwner(ctx) })
	}
	g.Go(func() error { return e.makeDigests(ctx) })
	g.Go(func() error {
		select {
		case <-e.session.Ready():
			close(e.up)
		case <-ctx.Done():
		}
		return nil
	})
	return g.Wait()
}

// Ready is closed when the engine mirrors; it may not be synced yet.
func (e *Engine) Ready() <-chan struct{} { return e.up }

func (e *Engine) String() string { return "engine" }

// Synced reports whether this node has finished joining, and no other node has its
// name. The mirror and the kernel then have the connections that the reachable
// peers held when it joined.
func (e *Engine) Synced() bool { return e.synced.Load() && e.session.Namesake() == "" }

// Resync pulls everything again from all peers, and waits until it is in the
// kernel. It returns how many peers were asked.
func (e *Engine) Resync(ctx context.Context) (int, error) {
	n, err := e.session.Resync(ctx)
	if err != nil {
		return n, err
	}
	return n, e.inKernel(ctx)
}

// join marks this node as synced once the peers' connections are in the mirror and
// the kernel, and the digests match (see agree).
func (e *Engine) join(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return nil
	case <-e.session.Joined():
	}
	e.tellFound()
	if !await(ctx, e.finding.all) {
		return nil
	}
	for e.session.Namesake() != "" {
		if !task.Pause(ctx, time.Second) {
			return nil
		}
	}
	if e.toKernel.flushed(ctx) != nil || !e.agree(ctx) || e.inKernel(ctx) != nil {
		return nil
	}
	e.synced.Store(true)
	e.session.SetSynced(true)
	e.log.Info("synced", "connections", e.table.Len(), "peers", len(e.session.Peers()),
		"after", time.Since(e.started).Round(time.Millisecond))
	return nil
}

// agree waits until our digests match those of the synced peers. It gives up after
// agreePatience, unless a peer's table could not be pulled. It returns false if ctx
// ended.
func (e *Engine) agree(ctx context.Context) bool {
	patience := time.NewTimer(agreePatience)
	defer patience.Stop()
	for {
		compared := e.session.Compared()
		e.digest(e.horizon.Load()) // again: pulled records change past digests
		differ := e.session.Differ()
		if len(differ) == 0 {
			return true
		}
		select {
		case <-ctx.Done():
			return false
		case <-compared:
		case <-patience.C:
			if unread := e.session.Unread(); len(unread) > 0 {
				e.log.Warn("not synced: peers hold connections that cannot be pulled from them; is their TCP port open to us?", "peers", unread)
				patience.Reset(agreePatience)
				continue
			}
			if differ = e.session.Differ(); len(differ) > 0 {
				e.log.Warn("synced, although tables differ; repairs go on", "peers", differ)
			}
			return true
		}
	}
}

// expire drops expired entries. It also renews the shared version, which then is
// never older than a second, even while flush is blocked.
func (e *Engine) expire() {
	e.clock.Turn()
	e.becomeSure()
	e.keepEnds()
	e.expired.Add(uint64(e.table.Expire()))
}

// makeDigests publishes the table's digests every digestEvery.
func (e *Engine) makeDigests(ctx context.Context) error {
	for {
		horizon, in := nextDigest(e.clock.Now())
		if !task.Pause(ctx, in) {
			return nil
		}
		e.horizon.Store(horizon)
		e.digest(horizon)
	}
}

// nextDigest returns the next horizon, and the time until all nodes make its
// digests.
func nextDigest(now uint64) (horizon uint64, in time.Duration) {
	const step, age = uint64(digestEvery / time.Microsecond), uint64(digestAge / time.Microsecond)
	horizon = (now-age)/step*step + step
	return horizon, time.Duration(horizon+age-now) * time.Microsecond
}

// digest publishes the table's digests at horizon. A horizon of 0 means none yet.
func (e *Engine) digest(horizon uint64) {
	var d conntable.Digests
	if horizon != 0 && e.table.Digests(horizon, &d) {
		e.session.SetDigests(horizon, &d)
	}
}

// every calls do each d until ctx ends.
func every(ctx context.Context, d time.Duration, do func()) error {
	t := time.NewTicker(d)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-t.C:
			do()
		}
	}
}
