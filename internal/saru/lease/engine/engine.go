package engine

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"log/slog"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"saru/internal/daemon/eventlog"
	"saru/internal/kernel/rawsys"
	"saru/internal/saru/fault"
	"saru/internal/saru/host/daemons"
	"saru/internal/saru/lease/transport"
	"saru/internal/seal"
	"saru/membership"
	"saru/partition"
)

// An Engine is the task that connects the protocol's state machine, membership.Core, to the
// sockets and the kernel's filter. It runs a loop; one pass over queued calls, sockets and
// timers is called a turn. A backup thread takes the turns while the engine's own goroutine is
// blocked.
type Engine struct {
	// New sets these fields, and they never change.

	log       *slog.Logger
	events    *eventlog.Log
	clusterID uint32
	nodeID    membership.NodeID
	hostID    uint64
	shareID   uint16
	// allShareIDs lists the shares of this process, including this one.
	allShareIDs []uint16
	seedAddrs   []netip.AddrPort
	// hearsOtherClusterUntil is when the last heartbeat of an unrelated cluster is forgotten.
	hearsOtherClusterUntil time.Duration
	// tickInterval is the configured time between two ticks. Core.Interval differs under a short lease.
	tickInterval time.Duration
	startedAt    time.Time
	// isLeaveHeld is the value of HoldLeave.
	isLeaveHeld atomic.Bool
	// shutdownCtx ends when the engine must give the share away and stop.
	shutdownCtx   context.Context
	wantsRealtime bool
	isSingleMode  bool
	// packetsNeedNoLease is Config.PacketsNeedNoLease.
	packetsNeedNoLease bool
	// linkChecker may be nil, and linkFDs are its descriptors. isDirectorMAC is hasPeerWithMAC, whose
	// method value would allocate.
	linkChecker   LinkChecker
	linkFDs       []int
	isDirectorMAC func(mac [6]byte) bool

	takeoverDetector takeoverDetector

	// These are the callbacks of Config. Each may be nil.

	onVIPsTaken            func()
	onPingNeeded           func(n uint64)
	onOpenBucketsChanged   func(all []membership.Holding)
	onPunctualPeersChanged func(peers int)

	// These fields are the engine's access to the kernel's filter and to syncd. They never
	// change either.

	// filter is nil on a node without a share.
	filter Filter
	// shortLeaseFilter is the same filter if that supports short leases, and otherwise nil.
	shortLeaseFilter ShortLeaseFilter
	applier          *bucketApplier
	// keeper is nil unless this director keeps its local connections when buckets move.
	keeper *connKeeper
	// loggedOpen has the buckets that are open according to the events so far.
	loggedOpen partition.Set
	// describeVIPs is Config.DescribeVIPs.
	describeVIPs func() string
	// dealsAddresses is set in mode spread. hasOpenBuckets is current only then.
	dealsAddresses bool
	hasOpenBuckets atomic.Bool
	// syncdBarriers is nil unless IPVS serves the share. Without IPVS a moving bucket has no
	// connections that syncd must copy first.
	syncdBarriers *daemons.BarrierClient

	// Goroutines share these fields without a lock.

	queuedCalls          chan func(now time.Duration)
	wakeFD               int
	poller               *poller
	ready                chan struct{}
	planSwitched         chan struct{}
	lanEvidenceNeeded    chan struct{}
	primaryRecordChanged chan struct{}
	isMaster             atomic.Bool
	hasPoorLink          atomic.Bool
	hearsNothing         atomic.Bool
	wasRestored          atomic.Bool
	// turnCount counts the turns of the engine's own goroutine.
	turnCount atomic.Uint64
	// backupTakeoverDeadline is when the backup threads take over if the engine has not run
	// its next tick.
	backupTakeoverDeadline rawsys.Deadline
	// ownerLeaseEnd is until when this director owns the share in mode single, as a
	// time.Duration since startedAt. It copies Core.OwnsUntil for readers that hold no lock.
	ownerLeaseEnd atomic.Int64
	// provisionalUntil copies Core.ProvisionalUntil in the same way.
	provisionalUntil atomic.Int64

	// turnMu is held during each pass of the engine's loop. It guards the fields below.
	turnMu sync.Mutex

	// These fields hold the state of the membership protocol.

	core *membership.Core
	// coreConfig is the configuration of core.
	coreConfig membership.Config
	// heartbeatNumberOffset counts the heartbeats sent before core was last replaced. A new
	// core counts from the start again, but the filter needs growing numbers, so the offset is
	// added.
	heartbeatNumberOffset uint64
	// pendingCoreCalls holds results for the core. They are delivered after all its current
	// actions have been performed.
	pendingCoreCalls []func(now time.Duration)
	// lastFailedStageToken identifies the last step of a plan change that the filter refused,
	// so that retries of it are not logged again.
	lastFailedStageToken uint64
	nextTickAt           time.Duration
	// shutdownDeadline is when the engine stops even if it still has buckets. It is 0 until the
	// engine begins to leave.
	shutdownDeadline       time.Duration
	suspendClock           rawsys.SuspendClock
	holdings, lastHoldings []membership.Holding
	// claimsResources is the last value of SetResourceClaim.
	claimsResources bool
	// punctualPeerCount is the number of peers whose heartbeats arrive on time, as last
	// reported to the callback.
	punctualPeerCount int
	// lastArmedSeq is the number of the newest heartbeat that was sent.
	lastArmedSeq uint64
	// publishedStepCount is the result of Core.StepCount when the core's changes were last published.
	publishedStepCount uint64
	// publishedPrimaryRecord is the result of Core.PrimaryRecord in the last turn.
	publishedPrimaryRecord PrimaryRecord
	// neededLANEvidence is the result of Core.NeedsLANEvidence in the last turn.
	neededLANEvidence bool
	// nextDefenceAt is when DefendVIPs may ask for an announcement again.
	nextDefenceAt time.Duration

	// These fields determine whether, and with which weight, this director serves.

	faults fault.Table
	// weight is the weight that the operator has set. trialWeight replaces it while the
	// director gets only a few buckets, to test whether it has recovered from an outage.
	weight, trialWeight uint16
	// mustStayClosed is true while a fault has EffectCloseShare, or a tracker has withdrawn this
	// director.
	mustStayClosed bool
	// loggedCondition is the last condition in the event log.
	loggedCondition eventlog.Condition
	// isClosedForPlanChange is true from CloseForPlanChange until the share reopens or
	// rejoins.
	isClosedForPlanChange bool
	// wasSyncdPolled is true once syncd's state has been reported.
	wasSyncdPolled    bool
	firstJoin         firstJoinHold
	yield             firstJoinYield
	addressComparison addressComparison

	// These fields are used to send and receive heartbeats and acks.

	heartbeatPaths []*transport.Path
	opener         *seal.Opener
	revoker        *leaseRevoker
	addrsByPeer    map[membership.NodeID]peerAddresses
	// duplicateFrameCount counts the frames for all directors that had arrived before.
	duplicateFrameCount uint64
	// lastFloodedFrameAt is when the last frame for all directors arrived.
	lastFloodedFrameAt    time.Duration
	rejectedPeers         rejectedSenderList
	decoder               membership.Decoder
	plaintextBuf, sendBuf []byte
	batch                 transport.Batch
	destinationBuf        []netip.AddrPort

	// These fields are only for the status.

	leaseArmErrors, leaseConfirmErrors uint64
	dropCountByError                   map[error]uint64
	// lateAddressConflicts counts the address conflicts that were seen after
	// startupConflictWindow, and so no longer delayed joining the cluster.
	lateAddressConflicts uint64
	backupThreadTurns    uint64
	maxTickDelay         time.Duration
	// realtimeRefusalReason is why real-time priority was refused, or "".
	realtimeRefusalReason string
}

// newIncarnation returns a random, non-zero number that identifies one run of a
// node.
func newIncarnation() uint64 {
	var inc [8]byte
	rand.Read(inc[:])
	// The kernel's random numbers may repeat if one snapshot is restored twice.
	return (binary.BigEndian.Uint64(inc[:]) ^ uint64(time.Now().UnixNano())) | 1
}

func (e *Engine) now() time.Duration { return time.Since(e.startedAt) }

// A peerAddresses holds a node's addresses, learnt from its authenticated messages.
type peerAddresses struct {
	// announcedMACs are those of the node's last heartbeat.
	announcedMACs membership.MACs
	// udpAddr is the source of the node's UDP datagrams.
	udpAddr netip.AddrPort
	// udpAddrSeenAt is when a datagram or gossip last showed the node at udpAddr.
	udpAddrSeenAt time.Duration
	// wasUnlisted is set once a reload has taken udpAddr out of cluster.join.
	wasUnlisted bool
	// addrText is the address by which share.prefer may name the node. It comes from gossip, which
	// is authenticated, and only until gossip has found the node from udpAddr.
	addrText   string
	isGossiped bool
	// mac is the source of the node's frames.
	mac [6]byte
	// lastFrameAt is when the node's last frame arrived, or 0 if none has.
	lastFrameAt         time.Duration
	nextRestoreReportAt time.Duration
}
