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
	// Filter is nil on a node without a share.
	Filter Filter
	Paths  []*transport.Path
	// Realtime makes Run give the whole process real-time priority.
	Realtime bool

	// The callbacks are optional. They run in the engine's turn, and must not block.
	//
	// OnVIPsTaken is called when AnswersForVIPs becomes true.
	OnVIPsTaken func()
	// OnPing asks for a ping of the ping nodes now. NoteUrgentPingReply takes the replies.
	OnPing func(n uint64)
	// OnHoldings is called when a director has opened or closed buckets.
	OnHoldings func(all []membership.Holding)
	// OnPunctual is called when the number of peers whose heartbeats are on time changes.
	OnPunctual func(peers int)
}

// New returns an Engine. When leave ends, the engine gives the share away and stops.
func New(leave context.Context, c Config) (*Engine, error) {
	s := c.Settings
	e, err := newEngine(c.Log, s, leave, c.Filter, c.Paths)
	if err != nil {
		return nil, err
	}
	e.events, e.onVIPsTaken, e.onHoldings = c.Events, c.OnVIPsTaken, c.OnHoldings
	e.onPing, e.onPunctual = c.OnPing, c.OnPunctual
	e.wantsRealtime = c.Realtime
	if c.Filter != nil {
		e.applier = newApplier(c.Log, c.Filter, s.IPVS, e.linkForApplier())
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
	for _, s := range newBackupThreads(e) {
		all = append(all, s)
	}
	if e.barriers != nil {
		all = append(all, e.barriers)
	}
	if e.applier != nil {
		all = append(all, e.applier)
	}
	if e.applier != nil && e.applier.suppressesResets {
		all = append(all, task.Func{Name: "resets without services", Do: e.suppressResetsWithoutServices})
	}
	return all
}

func (e *Engine) linkForApplier() engineLink {
	return engineLink{e.events, e.interval, func(ctx context.Context, f func(*membership.Core, time.Duration)) {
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
		clusterID: membership.ClusterID(s.Cluster), shareID: uint16(s.ID), nodeID: membership.ID(s.Node), hostID: hostID(),
		log: log, filter: filter, paths: paths, opener: seal.NewOpener(s.Keys, transport.Purpose),
		interval: s.Interval(), start: time.Now(), calls: make(chan func(time.Duration), 64), wakeFD: fd, poller: w,
		ready: make(chan struct{}), leaveCtx: leave, peers: map[membership.NodeID]peerAddr{},
		events: &eventlog.Log{}, recvBuf: make([]byte, transport.MaxDatagram), drops: map[error]uint64{},
		rejectedPeers: newRejectionList(), planSwitched: make(chan struct{}, 1),
	}
	for _, id := range s.ShareIDs {
		e.allShareIDs = append(e.allShareIDs, uint16(id))
	}
	for _, j := range s.Join {
		// All nodes may use the same list, so it may name this one.
		if j != s.Bind {
			e.seeds = append(e.seeds, netip.AddrPortFrom(j.Addr(), j.Port()+1))
		}
	}
	shape := s.Shape()
	if s.Witness {
		// A witness has no share, and votes for any shape.
		shape = 0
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
	e.isSingleMode = s.Mode.HasSingleOwner() && !s.Witness
	e.config.Single, e.config.Preference = e.isSingleMode, s.Preference
	e.shortLeases, _ = filter.(ShortLeaseFilter)
	e.config.Adaptive = len(s.ShortLeases) > 0 && (filter == nil || e.shortLeases != nil)
	e.config.TrustPing = s.TrustPing
	e.weight = e.config.Weight
	e.core = membership.New(e.config, e.now())
	return e, nil
}

// hostID identifies this boot and network namespace. A daemon that starts with the
// same id has replaced its predecessor's table.
func hostID() uint64 {
	// Without the boot id, only the namespace counts.
	boot, _ := os.ReadFile("/proc/sys/kernel/random/boot_id")
	ns, _ := os.Readlink("/proc/self/ns/net")
	sum := sha256.Sum256(append(boot, ns...))
	return binary.BigEndian.Uint64(sum[:])
}

// Close frees the engine's descriptors. Call it after Run and the helpers have returned.
func (e *Engine) Close() error { return errors.Join(e.poller.close(), unix.Close(e.wakeFD)) }
