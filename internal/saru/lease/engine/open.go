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
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"saru/internal/base/task"
	"saru/internal/daemon/eventlog"
	"saru/internal/kernel/sysctl"
	"saru/internal/saru/host/daemons"
	"saru/internal/saru/host/services"
	"saru/internal/saru/lease/transport"
	"saru/internal/saru/settings"
	"saru/membership"
)

// A Config holds what New needs to build an Engine. The caller closes Filter,
// HeartbeatPaths and LinkChecker.
type Config struct {
	Log      *slog.Logger
	Events   *eventlog.Log
	Settings *settings.Share
	// Filter is nil on a node without a share.
	Filter         Filter
	HeartbeatPaths []*transport.Path
	// RevocationToken is that of the filter's configuration. It is nil unless the share accepts the shared MAC.
	RevocationToken *atomic.Uint32
	// LinkChecker is nil on a node without a LAN.
	LinkChecker LinkChecker
	// UseRealtimePriority makes Run give the whole process real-time priority.
	UseRealtimePriority bool
	// DescribeVIPs names the share in the log. Without it, the director's role is not logged.
	DescribeVIPs func() string
	// HoldsFirstJoin keeps the director out until HoldFirstJoin lets it join.
	HoldsFirstJoin bool
	// YieldsFirstJoin makes the director wait some seconds for an owner, if it hears another node.
	// It needs OnOpenBucketsChanged.
	YieldsFirstJoin bool
	// PacketsNeedNoLease means that no packet depends on the buckets or the lease. Late ticks are
	// then no fault, and most events of the protocol are not worth a line in the log.
	PacketsNeedNoLease bool
	// LocalConns must be set if Settings.KeepsLocalConns, and needs Filter.
	LocalConns LocalConns

	// The callbacks are optional. They run in the engine's turn, and must not block.
	//
	// OnVIPsTaken is called when AnswersForVIPs becomes true, and while it is true whenever a
	// member's state changes.
	OnVIPsTaken func()
	// OnPingNeeded asks for an immediate ping of the ping nodes, for heartbeat n. Pass the
	// replies to NoteUrgentPingReply.
	OnPingNeeded func(n uint64)
	// OnOpenBucketsChanged is called when a director has opened or closed buckets.
	OnOpenBucketsChanged func(all []membership.Holding)
	// OnPunctualPeersChanged is called when the number of peers whose heartbeats are on time
	// changes.
	OnPunctualPeersChanged func(peers int)
}

// New returns an Engine. When leave ends, the engine gives the share away and stops.
func New(leave context.Context, c Config) (*Engine, error) {
	s := c.Settings
	e, err := newEngine(c.Log, s, leave, c.Filter, c.HeartbeatPaths, c.LinkChecker)
	if err != nil {
		return nil, err
	}
	e.events = c.Events
	e.revoker = newLeaseRevoker(s, c.HeartbeatPaths, c.RevocationToken)
	e.onVIPsTaken = c.OnVIPsTaken
	e.describeVIPs = c.DescribeVIPs
	e.onOpenBucketsChanged = c.OnOpenBucketsChanged
	e.onPingNeeded, e.onPunctualPeersChanged = c.OnPingNeeded, c.OnPunctualPeersChanged
	e.packetsNeedNoLease = c.PacketsNeedNoLease
	e.wantsRealtime = c.UseRealtimePriority
	e.firstJoin = firstJoinHold{isPossible: c.HoldsFirstJoin, isOn: c.HoldsFirstJoin}
	e.yield = firstJoinYield{isOn: c.YieldsFirstJoin, maxWait: s.Lease + yieldMargin}
	if c.Filter != nil {
		e.applier = newApplier(c.Log, c.Filter, s.UsesIPVS, e.newApplierAccess())
	}
	if c.LocalConns != nil {
		e.keeper = &connKeeper{engine: e, conns: c.LocalConns, wake: make(chan struct{}, 1)}
		e.applier.localResets = &localResetSuppression{changed: make(chan struct{}, 1)}
	}
	// In mode routed no connection moves with a bucket.
	if s.UsesIPVS && s.HasLAN() {
		e.syncdBarriers = daemons.NewBarrierClient(c.Log, s.SyncdSocket, func(ctx context.Context, token uint64) {
			e.queueCall(ctx, func(now time.Duration) { e.core.BarrierDone(now, token) })
		})
	}
	if s.UsesIPVS && s.HasAddresses() {
		// Assume that IPVS has no services until it was first read.
		e.faults.Set(e.startedAt, services.NoServices.Fault(s.ExpectsDaemon("checkd")))
	}
	return e, nil
}

// HelperTasks returns the tasks that the caller must run concurrently with the engine.
func (e *Engine) HelperTasks() []task.Task {
	all := []task.Task{task.Func{Name: "fitness", Do: e.watchFitness}}
	for _, s := range newBackupThreads(e) {
		all = append(all, s)
	}
	if e.syncdBarriers != nil {
		all = append(all, e.syncdBarriers)
	}
	if e.applier != nil {
		all = append(all, e.applier)
	}
	if e.keeper != nil {
		all = append(all, task.Func{Name: "kept connections", Do: e.keeper.run}, task.Func{Name: "resets of kept connections", Do: e.applier.followMovingBuckets})
	}
	if e.applier != nil && e.applier.suppressesTCPResets {
		all = append(all, task.Func{Name: "resets without services", Do: e.suppressResetsWithoutServices})
	}
	return all
}

func (e *Engine) newApplierAccess() applierEngineAccess {
	return applierEngineAccess{e.events, e.tickInterval, func(ctx context.Context, f func(*membership.Core, time.Duration)) {
		e.queueCall(ctx, func(now time.Duration) { f(e.core, now) })
	}}
}

// newEngine returns an Engine without its helpers.
func newEngine(log *slog.Logger, s *settings.Share, leave context.Context, filter Filter, paths []*transport.Path, link LinkChecker) (*Engine, error) {
	fd, err := unix.Eventfd(0, unix.EFD_CLOEXEC|unix.EFD_NONBLOCK)
	if err != nil {
		return nil, fmt.Errorf("eventfd: %w", err)
	}
	fds := []int{fd}
	for _, p := range paths {
		fds = append(fds, p.FD)
	}
	var linkFDs []int
	if link != nil {
		linkFDs = link.FDs()
	}
	w, err := newPoller(append(fds, linkFDs...)...)
	if err != nil {
		return nil, errors.Join(err, unix.Close(fd))
	}
	e := &Engine{
		clusterID: membership.ClusterID(s.ClusterName), shareID: uint16(s.ID), nodeID: membership.ID(s.NodeName), hostID: hostID(),
		log: log, filter: filter, heartbeatPaths: paths, opener: newOpener(s.Keys, paths),
		tickInterval: s.TickInterval(), startedAt: time.Now(), queuedCalls: make(chan func(time.Duration), 64), wakeFD: fd, poller: w,
		ready: make(chan struct{}), shutdownCtx: leave, addrsByPeer: map[membership.NodeID]peerAddresses{},
		events: &eventlog.Log{}, dropCountByError: map[error]uint64{},
		rejectedPeers: newRejectedSenderList(), planSwitched: make(chan struct{}, 1), lanEvidenceNeeded: make(chan struct{}, 1),
		primaryRecordChanged: make(chan struct{}, 1),
	}
	for _, id := range s.AllShareIDs {
		e.allShareIDs = append(e.allShareIDs, uint16(id))
	}
	e.linkChecker, e.linkFDs = link, linkFDs
	e.isDirectorMAC = e.hasPeerWithMAC
	e.seedAddrs = listSeedAddrs(s)
	shape, hasLAN := s.Shape(), s.HasLAN()
	if s.IsWitness {
		// A witness has no share, and votes for any shape.
		shape = 0
	}
	e.coreConfig = membership.Config{
		Node: s.NodeName, Incarnation: newIncarnation(), Cluster: s.ClusterName, Share: uint16(s.ID),
		Shape: shape, Buckets: s.BucketCount, Lease: s.Lease, Interval: s.TickInterval(), Arm: s.KernelLease() / 3,
		Settle: 10 * time.Millisecond, Weight: uint16(s.Weight), Witness: s.IsWitness, Voters: s.Voters, Host: hostID(), Frames: hasLAN,
		// The hysteresis is minimal here, because package fault already delays faults.
		Hysteresis: s.TickInterval(),
	}
	if s.DependsOnIPVSServices() && !s.IsWitness {
		e.coreConfig.Base, e.coreConfig.Addressless.Base = s.ShapeWithoutServices(), s.WithoutServices().AddresslessShape()
	}
	if !s.IsWitness {
		e.coreConfig.Addressless.Shape = s.AddresslessShape()
	}
	e.coreConfig.MACs, e.coreConfig.HasOwnNetwork = ownMACs(s, paths), hasLAN && !isOnInterface(s.BindAddr.Addr(), s.Interface)
	e.dealsAddresses = s.Mode.DealsAddresses()
	e.isSingleMode = s.ElectsOwner() && !s.IsWitness
	e.coreConfig.Single, e.coreConfig.Preference = e.isSingleMode, s.OwnerPreference
	e.coreConfig.HasLocalConns = e.isSingleMode && !s.UsesIPVS || s.KeepsLocalConns()
	e.coreConfig.Priorities = s.File.Share.Priorities
	e.coreConfig.FailbackDelay, e.coreConfig.AddrOf = s.FailbackDelay, e.directorAddrLookup(s.BindAddr.Addr())
	e.shortLeaseFilter, _ = filter.(ShortLeaseFilter)
	e.coreConfig.Adaptive = len(s.ShortLeases) > 0 && (filter == nil || e.shortLeaseFilter != nil)
	e.coreConfig.TrustPing = s.TrustPing
	e.coreConfig.ChecksLink = link != nil
	e.weight = e.coreConfig.Weight
	e.coreConfig.Weight = e.servingWeight()
	e.core = membership.New(e.coreConfig, e.now())
	// A crashed run may have left the resources running, so the first heartbeat claims them.
	e.claimsResources = len(s.Notify.ResourceScripts) > 0
	e.core.SetResourceClaim(e.now(), e.claimsResources)
	return e, nil
}

// ownMACs returns the MACs of the share's interfaces.
func ownMACs(s *settings.Share, paths []*transport.Path) (macs membership.MACs) {
	for _, p := range paths {
		if p.EthernetHeader != nil {
			copy(macs.Clients[:], p.EthernetHeader[6:12])
		}
	}
	if s.RealServerSide != nil {
		copy(macs.Inside[:], s.RealServerSide.OwnMAC)
	}
	return macs
}

// hostID identifies this boot and network namespace. A daemon that starts with the
// same id has replaced its predecessor's table.
func hostID() uint64 {
	// Without the boot id, only the namespace counts. The hash includes the file's newline, as in
	// every release.
	boot, _ := os.ReadFile(sysctl.Path("kernel/random/boot_id"))
	ns, _ := os.Readlink("/proc/self/ns/net")
	sum := sha256.Sum256(append(boot, ns...))
	return binary.BigEndian.Uint64(sum[:])
}

// Close frees the engine's descriptors. Call it after Run and the helpers have returned.
func (e *Engine) Close() error { return errors.Join(e.poller.close(), unix.Close(e.wakeFD)) }

// SetSeeds makes the engine send its heartbeats to the nodes of cluster.join in s, besides
// those that it has heard.
func (e *Engine) SetSeeds(ctx context.Context, s *settings.Share) error {
	return e.queueCallAndWait(ctx, func(time.Duration) {
		seeds := listSeedAddrs(s)
		for id, peer := range e.addrsByPeer {
			if slices.Contains(e.seedAddrs, peer.udpAddr) && !slices.Contains(seeds, peer.udpAddr) {
				peer.wasUnlisted = true
				e.addrsByPeer[id] = peer
			}
		}
		e.seedAddrs = seeds
	})
}

// SetVoters applies cluster.voters. The error says why the change is not safe now.
func (e *Engine) SetVoters(ctx context.Context, voters []membership.NodeID) error {
	var refusal error
	err := e.queueCallAndWait(ctx, func(now time.Duration) {
		if refusal = e.core.SetVoters(now, voters); refusal == nil {
			e.coreConfig.Voters = voters
		}
	})
	if err != nil {
		return err
	}
	return refusal
}

// listSeedAddrs returns the heartbeat addresses of the other nodes in cluster.join.
func listSeedAddrs(s *settings.Share) (addrs []netip.AddrPort) {
	for _, j := range s.JoinAddrs {
		// All nodes may use the same list, so it may name this one.
		if j != s.BindAddr {
			addrs = append(addrs, netip.AddrPortFrom(j.Addr(), j.Port()+1))
		}
	}
	return addrs
}
