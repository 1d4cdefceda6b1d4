package engine

import (
	"context"
	"log/slog"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"saru/conntable"
	"saru/internal/base/task"
	"saru/internal/daemon/filewatch"
	"saru/internal/interdaemon/ownership"
	"saru/internal/kernel/rawsys"
	"saru/internal/seal"
	"saru/internal/syncd/api"
	"saru/internal/syncd/deferral"
	"saru/internal/syncd/settings"
	"saru/internal/syncd/source"
	"saru/ipvs"
	"saru/syncproto/peer"
)

// An Engine sends the local kernel's connections to the peers, and injects the peers'
// connections into the local kernel. It implements task.Task.
type Engine struct {
	log         *slog.Logger
	nodeName    string
	selfID      conntable.NodeID
	mirror      *conntable.Table
	peerSession *peer.Session
	kernel      source.Kernel
	filter      atomic.Pointer[settings.Filter]

	// Time and versions.
	clock *conntable.Clock
	// runStartClock is the lowest clock value that a version made by this syncd process can
	// have. This node's versions below it were made before syncd last started.
	runStartClock atomic.Uint64
	// certainRunStartClock is the clock value from which versions with this node's ID were
	// certainly made by this syncd process, or 0 while that is unknown (in_returned.go).
	certainRunStartClock atomic.Uint64
	kernelClock          monotonicClock
	// digestHorizon is the clock value as of which the mirror's newest digests were computed.
	digestHorizon atomic.Uint64
	suspendClock  rawsys.SuspendClock
	// resumedFromSuspendAt is when the machine last resumed from a suspension, or nil if it never did.
	resumedFromSuspendAt atomic.Pointer[time.Time]

	// Startup.
	startedAt time.Time
	// translations is nil without full NAT.
	translations *translations

	startupScan *startupScan
	ready       chan struct{}
	synced      atomic.Bool
	// isRestored is set once a peer has proved that this machine was restored from a snapshot.
	isRestored atomic.Bool
	// isStopping is set by HandOverBeforeStop.
	isStopping atomic.Bool
	// rejoinsInjected is the number of cuts after which the kernel has got all that it missed.
	rejoinsInjected atomic.Uint64

	// From the kernel to the peers.
	captureBuf     captureBuffer
	window         sendWindow
	closedConns    closedConns
	deadlineRounds deadlineRounds
	toPeers        *refQueue
	// peerMissingAt is when a peer was last silent or not synced. Only the goroutine of
	// runHousekeeping uses it.
	peerMissingAt time.Time
	handshakeScan handshakeScan
	// deferral is nil if first packets are not held back.
	deferral *deferral.Deferral

	// From the peers to the kernel.
	// mergeBuffers holds a *mergeBuffer for each goroutine that delivers records.
	mergeBuffers sync.Pool
	toKernel     *refQueue
	// injectBuf is reused by injectRefs for the records that it takes from the mirror.
	injectBuf []conntable.Record
	// deleteBuf is reused likewise, for the connections that it deletes.
	deleteBuf []conntable.Connection
	// isReplacedByKey is the buffer of dropReplacedByHeldConns.
	isReplacedByKey map[conntable.Key]bool
	// failedDeletions has the keys that the kernel failed to delete, until they are tried
	// again. Only the goroutine of runInjector uses it.
	failedDeletions []conntable.Key
	// deleteFailedAt is when a deletion last failed, or nil if none did.
	deleteFailedAt   atomic.Pointer[time.Time]
	recentInjections injectionRing
	services         atomic.Pointer[source.Services]
	// realServers finds a connection's real server among the kernel's services. It is nil
	// until the services have been read.
	realServers      atomic.Pointer[realServers]
	serviceWatch     *serviceWatch
	pendingExpiries  pendingExpiries
	templateReplacer templateReplacer

	// Ownership and repair.
	// saruSocket is the path of saru's control socket, or "" if syncd does not ask saru.
	saruSocket string
	ownership  ownership.Tracker
	routedFile routedFile
	// hasUrgentFlows is set by noteUrgentFlows.
	hasUrgentFlows  atomic.Bool
	reassertLimiter reassertLimiter
	audit           *audit

	// legacyBridge and toLegacy are nil unless syncd exchanges connections with directors that
	// use the kernel's own sync protocol.
	legacyBridge *LegacyBridge
	toLegacy     *refQueue

	// For the operator.
	recordCounters
	overload overloadState
	tracer   api.Tracer
	// listedPeers has the other directors' addresses from sync.peers, or is nil.
	listedPeers atomic.Pointer[[]netip.AddrPort]
	// removedPeers has the addresses that a reload took out of listedPeers, or is nil.
	removedPeers atomic.Pointer[[]netip.AddrPort]
	// reloadError is the reason why the last reload was refused.
	reloadError atomic.Pointer[string]
	// files says whether syncd could start again. It may be nil.
	files *filewatch.Watcher
	// restartKeys names the reloaded keys that need a restart (SetRestartKeys).
	restartKeys atomic.Pointer[[]string]
	// unreadableLines describes the lines of /proc that could not be parsed at the last
	// reading of the kernel's table, or is nil.
	unreadableLines atomic.Pointer[ipvs.UnreadableError]
}

// recordCounters count records since the start. Status and Scrape report them.
type recordCounters struct {
	recordsCaptured    atomic.Uint64
	entriesFoundByScan atomic.Uint64
	// mergeOutcomes counts the records from peers by what merging them into the mirror did,
	// such as added, updated or stale.
	mergeOutcomes [conntable.NumOutcomes]atomic.Uint64
	// droppedMirrorFull counts local updates that were dropped because the mirror was full.
	droppedMirrorFull atomic.Uint64
	recordsInjected   atomic.Uint64
	// supersededInjections counts records that were not injected because a local update was newer.
	supersededInjections atomic.Uint64
	// kernelErrors counts failed injections and deletions.
	kernelErrors      atomic.Uint64
	entriesReinjected atomic.Uint64
	entriesExpired    atomic.Uint64
	// refreshesSuppressed counts refreshes that were not announced.
	refreshesSuppressed atomic.Uint64
	// refreshesSent counts entries that were announced again before the peers would expire them.
	refreshesSent atomic.Uint64
	// handshakesAnnounced counts half-open connections that were announced for a planned move.
	handshakesAnnounced atomic.Uint64
	// recordsWithoutServer counts records that were not injected because the kernel lacks their real
	// server.
	recordsWithoutServer atomic.Uint64
	// peerRecordsRejected counts peers' records that were rejected because this director owns the
	// connection.
	peerRecordsRejected atomic.Uint64
	// recordsFilteredOut counts records of services that are not mirrored.
	recordsFilteredOut atomic.Uint64
}

// SetKeys replaces the keys that encrypt and authenticate messages to and from the peers.
func (e *Engine) SetKeys(kr *seal.Keyring) { e.peerSession.SetKeys(kr) }

// CheckNextKeys returns an error if SetKeys would cut this node off from a peer that it hears.
func (e *Engine) CheckNextKeys(ctx context.Context, next *seal.Keyring) error {
	return e.peerSession.CheckNextKeys(ctx, next)
}

// SetKernel sets the kernel to mirror.
func (e *Engine) SetKernel(k source.Kernel) { e.kernel = k }

// Synced reports whether this node has finished joining, and no other node has its
// name. The mirror and the kernel then have the connections that the reachable
// peers held when it joined. With routed addresses it is false again while the
// node catches up after a cut (rejoin.go).
func (e *Engine) Synced() bool {
	return e.synced.Load() && e.peerSession.NameConflict() == "" && !e.isCatchingUp()
}

// mirrorSize returns the mirror's size, tombstones included.
func (e *Engine) mirrorSize() int { return e.mirror.Len() + e.mirror.Tombstones() }

// forEachRecord is conntable.Table.Each for searches that must not hold new connections up.
func (e *Engine) forEachRecord(fn func(*conntable.Record) bool) {
	var yielder task.Yielder
	e.mirror.Each(func(r *conntable.Record) bool {
		yielder.Step()
		return fn(r)
	})
}
