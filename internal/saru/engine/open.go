package engine

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"saru/internal/eventlog"
	"saru/internal/saru/local"
	"saru/internal/saru/services"
	"saru/internal/saru/settings"
	"saru/internal/saru/transport"
	"saru/internal/seal"
	"saru/internal/task"
	"saru/membership"
)

// A Config holds an Engine's parts. The caller closes Filter and Paths.
type Config struct {
	Log      *slog.Logger
	Events   *eventlog.Log
	Settings *settings.Share
	Filter   Filter // nil without a share
	Paths    []*transport.Path
	Realtime bool // Run gives the whole process real-time priority

	// The callbacks are optional. They run in the engine's turn, and must not block.
	OnLead     func()                         // Speaks has become true
	OnPing     func(n uint64)                 // the ping nodes must be asked now; Pinged takes the replies
	OnHoldings func(all []membership.Holding) // a director has opened or closed buckets
	OnPunctual func(peers int)                // the result of Core.Punctual has changed
}

// New returns an Engine. When leave ends, the engine gives the share away and stops.
func New(leave context.Context, c Config) (*Engine, error) {
	s := c.Settings
	e, err := newEngine(c.Log, s, leave, c.Filter, c.Paths)
	if err != nil {
		return nil, err
	}
	e.events, e.onLead, e.onHoldings = c.Events, c.OnLead, c.OnHoldings
	e.onPing, e.onPunctual = c.OnPing, c.OnPunctual
	e.wantsRealtime = c.Realtime
	if c.Filter != nil {
		e.applier = newApplier(c.Log, c.Filter, s.IPVS, e.feedback())
	}
	if s.IPVS && len(s.VIPs) > 0 {
		e.barriers = local.NewBarriers(c.Log, s.Syncd, func(ctx context.Context, token uint64) {
			e.post(ctx, func(now time.Duration) { e.core.BarrierDone(now, token) })
		})
		e.faults.Set(e.start, services.NoServices.Fault()) // This holds until IPVS was read.
	}
	return e, nil
}

// Helpers returns the tasks that must run beside the engine.
func (e *Engine) Helpers() []task.Task {
	all := []task.Task{task.Func{Name: "fitness", Do: e.watchFitness}}
	for _, s := range backups(e) {
		all = append(all, s)
	}
	if e.barriers != nil {
		all = append(all, e.barriers)
	}
	if e.applier != nil {
		all = append(all, e.applier)
	}
	if e.applier != nil && e.applier.backstop {
		all = append(all, task.Func{Name: "resets without services", Do: e.muteWithoutServices})
	}
	return all
}

func (e *Engine) feedback() feedback {
	return feedback{e.events, e.interval, func(ctx context.Context, f func(*membership.Core, time.Duration)) {
		e.post(ctx, func(now time.Duration) { f(e.core, now) })
	}}
}

// newEngine returns an Engine without its helpers.
func newEngine(log *slog.Logger, s *settings.Share, leave context.Context, filter Filter, paths []*transport.Path) (*Engine, error) {
	fd, err := unix.Eventfd(0, unix.EFD_CLOEXEC|unix.EFD_NONBLOCK)
	if err != nil {
		return nil, fmt.Errorf("eventfd: %w", err)
	}
	fds := []int{fd}
	for _, p := range paths {
		fds = append(fds, p.FD)
	}
	w, err := newPoller(fds...)
	if err != nil {
		return nil, errors.Join(err, unix.Close(fd))
	}
	e := &Engine{
		cluster: membership.ClusterID(s.Cluster), share: uint16(s.ID), id: membership.ID(s.Node), host: hostID(),
		log: log, filter: filter, paths: paths, opener: seal.NewOpener(s.Keys, transport.Purpose),
		interval: s.Interval(), start: time.Now(), calls: make(chan func(time.Duration), 64), wakeFD: fd, poller: w,
		up: make(chan struct{}), leave: leave, peers: map[membership.NodeID]peerAddr{},
		events: &eventlog.Log{}, in: make([]byte, transport.MaxDatagram), drops: map[error]uint64{},
		rejected: newRejections(), switched: make(chan struct{}, 1),
	}
	for _, id := range s.ShareIDs {
		e.shares = append(e.shares, uint16(id))
	}
	for _, j := range s.Join {
		if j != s.Bind { // all nodes may use the same list
			e.seeds = append(e.seeds, netip.AddrPortFrom(j.Addr(), j.Port()+1))
		}
	}
	shape := s.Shape()
	if s.Witness {
		shape = 0 // a witness has no share, and votes for any shape
	}
	e.config = membership.Config{
		Node: s.Node, Incarnation: newIncarnation(), Cluster: s.Cluster, Share: uint16(s.ID),
		Shape: shape, Buckets: s.Buckets, Lease: s.Lease, Interval: s.Interval(), Arm: s.KernelLease() / 3,
		Settle: 10 * time.Millisecond, Weight: uint16(s.Weight), Witness: s.Witness, Voters: s.Voters, Host: hostID(), Frames: len(s.VIPs) > 0,
		Hysteresis: s.Interval(), // It is minimal, because package fault has the real hysteresis.
	}
	if s.FollowsServices() && !s.Witness {
		e.config.Base = s.BaseShape()
	}
	e.single = s.Mode.HasSingleOwner() && !s.Witness
	e.config.Single, e.config.Preference = e.single, s.Preference
	e.short, _ = filter.(ShortLeaseFilter)
	e.config.Adaptive = len(s.ShortLeases) > 0 && (filter == nil || e.short != nil)
	e.config.TrustPing = s.TrustPing
	e.weight = e.config.Weight
	e.core = membership.New(e.config, e.now())
	return e, nil
}

// hostID identifies this boot and network namespace. A daemon that starts with the
// same id has replaced its predecessor's table.
func hostID() uint64 {
	boot, _ := os.ReadFile("/proc/sys/kernel/random/boot_id") // without it, only the namespace counts
	ns, _ := os.Readlink("/proc/self/ns/net")
	sum := sha256.Sum256(append(boot, ns...))
	return binary.BigEndian.Uint64(sum[:])
}

// Close frees the engine's descriptors. Call it after Run and the helpers have returned.
func (e *Engine) Close() error { return errors.Join(e.poller.close(), unix.Close(e.wakeFD)) }
