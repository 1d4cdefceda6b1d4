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
	seeds       []netip.AddrPort
	// interval is the configured time between two ticks. Core.Interval may be shorter.
	interval time.Duration
	start    time.Time
	// leaveCtx ends when the engine must give the share away and stop.
	leaveCtx      context.Context
	wantsRealtime bool
	isSingleMode  bool

	// These are the callbacks of Config. Each may be nil.

	onVIPsTaken func()
	onPing      func(n uint64)
	onHoldings  func(all []membership.Holding)
	onPunctual  func(peers int)

	// These fields reach the kernel and syncd. They never change either.

	// filter is nil on a node without a share.
	filter Filter
	// shortLeases is the same filter if that supports short leases, and otherwise nil.
	shortLeases ShortLeaseFilter
	applier     *applier
	// barriers is nil if there are no connections to wait for.
	barriers *local.Barriers

	// Goroutines share these fields without a lock.

	calls        chan func(now time.Duration)
	wakeFD       int
	poller       *poller
	ready        chan struct{}
	planSwitched chan struct{}
	isMaster     atomic.Bool
	// turnCount counts the turns of the engine's own goroutine.
	turnCount atomic.Uint64
	// backupDeadline is when the backup threads step in for the next tick.
	backupDeadline rawsys.Deadline
	// ownsUntil is a copy of Core.OwnsUntil.
	ownsUntil atomic.Int64

	// turnMu is held for each turn. It guards the fields below.
	turnMu sync.Mutex

	// These fields belong to the protocol.

	core *membership.Core
	// config is the configuration of core.
	config membership.Config
	// heartbeatOffset counts the heartbeats of earlier cores. It is added to the numbers that
	// the filter gets, because those must only grow.
	heartbeatOffset uint64
	// pendingReplies are calls into the core that run after its current actions.
	pendingReplies []func(now time.Duration)
	// failedEnterToken identifies the last Enter whose failure was logged.
	failedEnterToken uint64
	nextTickAt       time.Duration
	// leaveDeadline is when the engine stops even if it still has buckets. It is 0 until the
	// engine begins to leave.
	leaveDeadline          time.Duration
	suspendClock           rawsys.SuspendClock
	holdings, lastHoldings []membership.Holding
	// punctualPeers is the last argument of onPunctual.
	punctualPeers int

	// These fields determine whether, and with which weight, this director serves.

	faults fault.Table
	// weight is the operator's choice. trialWeight replaces it while the director is on trial.
	weight, trialWeight uint16
	// isHeld means that Hold keeps the share closed while its plan changes.
	isHeld bool

	// These fields serve to send and receive.

	paths  []*transport.Path
	opener *seal.Opener
	peers  map[membership.NodeID]peerAddr
	// lastFloodedFrameAt is when the last frame for all directors arrived.
	lastFloodedFrameAt         time.Duration
	rejectedPeers              rejectionList
	decoder                    membership.Decoder
	plainBuf, sendBuf, recvBuf []byte
	destinations               []netip.AddrPort

	// These fields are only for the status.

	openedMessages, armErrors, confirmErrors uint64
	drops                                    map[error]uint64
	// lateConflicts counts the address conflicts that came too late to delay the start.
	lateConflicts  uint64
	backupTurns    uint64
	worstTickDelay time.Duration
	// realtimeFailure is why real-time priority was refused, or "".
	realtimeFailure string
}

// newIncarnation returns a random, non-zero number that identifies one run of a
// node.
func newIncarnation() uint64 {
	var inc [8]byte
	rand.Read(inc[:])
	return binary.BigEndian.Uint64(inc[:]) | 1
}

func (e *Engine) now() time.Duration { return time.Since(e.start) }

// A peerAddr holds a node's addresses, learnt from its authenticated messages.
type peerAddr struct {
	// addr is the source of the node's UDP datagrams.
	addr netip.AddrPort
	// mac is the source of the node's frames.
	mac [6]byte
	// lastFrameAt is when the node's last frame arrived, or 0 if none has.
	lastFrameAt time.Duration
}
