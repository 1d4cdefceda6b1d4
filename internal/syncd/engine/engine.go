package engine

import (
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"saru/conntable"
	"saru/internal/ownership"
	"saru/internal/rawsys"
	"saru/internal/seal"
	"saru/internal/syncd/api"
	"saru/internal/syncd/deferral"
	"saru/internal/syncd/settings"
	"saru/internal/syncd/source"
	"saru/ipvs"
	"saru/syncproto/peer"
)

// An Engine mirrors the kernel's connections to the peers and theirs to the
// kernel. It is a task.
type Engine struct {
	log     *slog.Logger
	node    string
	self    conntable.NodeID
	table   *conntable.Table
	session *peer.Session
	kernel  source.Kernel
	filter  atomic.Pointer[settings.Filter]

	// Time and versions.
	clock *conntable.Clock
	// runStart is the lowest clock of this run's versions. This node's versions below it are
	// from an earlier run.
	runStart atomic.Uint64
	// certainRunStart is the clock from which this node's versions are certainly from this
	// run, or 0 while that is unknown (in_returned.go).
	certainRunStart atomic.Uint64
	kernelClock     monotonicClock
	// digestHorizon is the horizon of the newest digests.
	digestHorizon atomic.Uint64
	suspendClock  rawsys.SuspendClock
	// resumedAt is when the machine last resumed from a suspension, or nil if it never did.
	resumedAt atomic.Pointer[time.Time]

	// Startup.
	startedAt time.Time
	scan      *startupScan
	ready     chan struct{}
	synced    atomic.Bool

	// From the kernel to the peers.
	captureBuf captureBuffer
	toPeers    *refQueue
	// peerMissingAt is when a peer was last missing. Only expire uses it.
	peerMissingAt time.Time
	handshakeScan handshakeScan
	// deferral is nil if first packets are not held back.
	deferral *deferral.Deferral

	// From the peers to the kernel.
	// mergeBuffers holds a *mergeBuffer for each goroutine that delivers records.
	mergeBuffers sync.Pool
	toKernel     *refQueue
	// injectBuf is the buffer of injectRefs.
	injectBuf []conntable.Record
	// failedDeletions wait for a retry. Only the goroutine of runInjector uses them.
	failedDeletions []conntable.Key
	// deleteFailedAt is when a deletion last failed, or nil if none did.
	deleteFailedAt   atomic.Pointer[time.Time]
	recentInjections injectionRing
	services         atomic.Pointer[source.Services]
	// servers indexes the real servers of services.
	servers   atomic.Pointer[realServers]
	watch     *serviceWatch
	expiries  pendingExpiries
	templates templateReplacer

	// Ownership and repair.
	// saruSocket is the path of saru's control socket, or "" if syncd does not ask saru.
	saruSocket string
	owners     ownership.Feed
	reasserted reassertLimiter
	audit      *audit

	// bridge and toLegacy are nil without legacy directors.
	bridge   *Bridge
	toLegacy *refQueue

	// For the operator.
	counters
	tracer api.Tracer
	// warning is the text that SetWarning stored.
	warning atomic.Pointer[string]
	// unreadable describes the lines that the last reading of the kernel's table skipped.
	unreadable atomic.Pointer[ipvs.UnreadableError]
}

// counters count records since the start. Status and Scrape report them.
type counters struct {
	captured atomic.Uint64
	found    atomic.Uint64
	// outcomes counts the peers' records by the outcome of their merge.
	outcomes [conntable.NumOutcomes]atomic.Uint64
	// shed counts local updates that were dropped because the mirror was full.
	shed     atomic.Uint64
	injected atomic.Uint64
	// superseded counts records that were not injected because a local update was newer.
	superseded atomic.Uint64
	// kernelErrors counts failed injections and deletions.
	kernelErrors atomic.Uint64
	reinjected   atomic.Uint64
	expired      atomic.Uint64
	// suppressed counts refreshes that were not announced.
	suppressed atomic.Uint64
	// refreshed counts entries that were announced again before the peers would expire them.
	refreshed atomic.Uint64
	// handshakes counts half-open connections that were announced for a planned move.
	handshakes atomic.Uint64
	// heldBack counts records that were not injected because the kernel lacks their real
	// server.
	heldBack atomic.Uint64
	// contested counts peers' records that were rejected because this director owns the
	// connection.
	contested atomic.Uint64
	// filtered counts records of services that are not mirrored.
	filtered atomic.Uint64
}

// SetKeys replaces the keys used with the peers.
func (e *Engine) SetKeys(kr *seal.Keyring) { e.session.SetKeys(kr) }

// SetKernel sets the kernel to mirror.
func (e *Engine) SetKernel(k source.Kernel) { e.kernel = k }

// Synced reports whether this node has finished joining, and no other node has its
// name. The mirror and the kernel then have the connections that the reachable
// peers held when it joined.
func (e *Engine) Synced() bool { return e.synced.Load() && e.session.NameConflict() == "" }

// mirrorSize returns the mirror's size, tombstones included.
func (e *Engine) mirrorSize() int { return e.table.Len() + e.table.Tombstones() }
