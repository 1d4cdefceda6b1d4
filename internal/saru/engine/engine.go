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

	"saru/internal/eventlog"
	"saru/internal/rawsys"
	"saru/internal/saru/fault"
	"saru/internal/saru/local"
	"saru/internal/saru/transport"
	"saru/internal/seal"
	"saru/membership"
)

// An Engine drives the protocol, one turn at a time. A turn is one pass over queued calls,
// sockets and timers. The engine's own goroutine takes the turns, and a backup thread takes
// over while that goroutine is blocked. An Engine is a task.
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
	// tickInterval is the configured time between two ticks. Core.Interval may be shorter.
	tickInterval time.Duration
	startedAt    time.Time
	// shutdownCtx ends when the engine must give the share away and stop.
	shutdownCtx   context.Context
	wantsRealtime bool
	isSingleMode  bool

	// These are the callbacks of Config. Each may be nil.

	onVIPsTaken            func()
	onPingNeeded           func(n uint64)
	onOpenBucketsChanged   func(all []membership.Holding)
	onPunctualPeersChanged func(peers int)

	// These fields reach the kernel and syncd. They never change either.

	// filter is nil on a node without a share.
	filter Filter
	// shortLeaseFilter is the same filter if that supports short leases, and otherwise nil.
	shortLeaseFilter ShortLeaseFilter
	applier          *bucketApplier
	// syncdBarriers is nil if there are no connections to wait for.
	syncdBarriers *local.BarrierClient

	// Goroutines share these fields without a lock.

	queuedCalls  chan func(now time.Duration)
	wakeFD       int
	poller       *poller
	ready        chan struct{}
	planSwitched chan struct{}
	isMaster     atomic.Bool
	// turnCount counts the turns of the engine's own goroutine.
	turnCount atomic.Uint64
	// backupTakeoverDeadline is when the backup threads step in for the next tick.
	backupTakeoverDeadline rawsys.Deadline
	// ownerLeaseEnd is a copy of Core.OwnsUntil.
	ownerLeaseEnd atomic.Int64

	// turnMu is held for each turn. It guards the fields below.
	turnMu sync.Mutex

	// These fields belong to the protocol.

	core *membership.Core
	// coreConfig is the configuration of core.
	coreConfig membership.Config
	// heartbeatNumberOffset counts the heartbeats of earlier cores. It is added to the numbers that
	// the filter gets, because those must only grow.
	heartbeatNumberOffset uint64
	// pendingCoreCalls are calls into the core that run after its current actions.
	pendingCoreCalls []func(now time.Duration)
	// lastFailedStageToken identifies the last Enter whose failure was logged.
	lastFailedStageToken uint64
	nextTickAt           time.Duration
	// shutdownDeadline is when the engine stops even if it still has buckets. It is 0 until the
	// engine begins to leave.
	shutdownDeadline       time.Duration
	suspendClock           rawsys.SuspendClock
	holdings, lastHoldings []membership.Holding
	// punctualPeerCount is the last argument of onPunctualPeersChanged.
	punctualPeerCount int

	// These fields determine whether, and with which weight, this director serves.

	faults fault.Table
	// weight is the operator's choice. trialWeight replaces it while the director is on trial.
	weight, trialWeight uint16
	// isClosedForPlanChange means that Hold keeps the share closed while its plan changes.
	isClosedForPlanChange bool

	// These fields serve to send and receive.

	heartbeatPaths []*transport.Path
	opener         *seal.Opener
	addrsByPeer    map[membership.NodeID]peerAddresses
	// lastFloodedFrameAt is when the last frame for all directors arrived.
	lastFloodedFrameAt             time.Duration
	rejectedPeers                  rejectedSenderList
	decoder                        membership.Decoder
	plaintextBuf, sendBuf, recvBuf []byte
	destinationBuf                 []netip.AddrPort

	// These fields are only for the status.

	decryptedMessageCount, leaseArmErrors, leaseConfirmErrors uint64
	dropCountByError                                          map[error]uint64
	// lateAddressConflicts counts the address conflicts that came too late to delay the start.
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
	return binary.BigEndian.Uint64(inc[:]) | 1
}

func (e *Engine) now() time.Duration { return time.Since(e.startedAt) }

// A peerAddresses holds a node's addresses, learnt from its authenticated messages.
type peerAddresses struct {
	// udpAddr is the source of the node's UDP datagrams.
	udpAddr netip.AddrPort
	// mac is the source of the node's frames.
	mac [6]byte
	// lastFrameAt is when the node's last frame arrived, or 0 if none has.
	lastFrameAt time.Duration
}
