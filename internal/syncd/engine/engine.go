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
	table   *conntable.Table // the mirror
	session *peer.Session
	kernel  source.Kernel
	filter  atomic.Pointer[settings.Filter]

	// Time and versions.
	clock          *conntable.Clock
	runStart       atomic.Uint64 // our versions below this clock are from an earlier run
	surelyOursFrom atomic.Uint64 // our versions from this clock on are surely from this run; 0: not known yet
	mono           monotonic
	horizon        atomic.Uint64 // of the newest digests
	sleep          rawsys.SuspendClock
	woke           atomic.Pointer[time.Time] // after the last suspension; nil: there was none

	// The start.
	started time.Time
	scan    *startupScan
	up      chan struct{}
	synced  atomic.Bool

	// From the kernel to the peers.
	capture  capture
	toPeers  *refQueue
	missed   time.Time // when a peer was last missing; used only by expire
	halfOpen handshakes
	deferral *deferral.Deferral // nil if first packets are not held back

	// From the peers to the kernel.
	deliveries   sync.Pool // of *delivery: several goroutines deliver
	toKernel     *refQueue
	taken        []conntable.Record        // used only by injectSome
	undeleted    []conntable.Key           // failed deletions; used only by inject's goroutine
	deleteFailed atomic.Pointer[time.Time] // when a deletion last failed; nil: never
	recent       recentInjections
	services     atomic.Pointer[source.Services]
	servers      atomic.Pointer[servers] // of services
	watch        *serviceWatch
	expiries     expiries
	templates    templates

	// Ownership and repair.
	saru     string // its socket, "" if it is not asked
	owner    ownership.Feed
	insisted insisted
	audit    *audit

	// Both are nil without legacy directors.
	bridge   *Bridge
	toLegacy *refQueue

	// For the operator.
	counters
	trace   api.Tracer
	warning atomic.Pointer[string]               // see SetWarning
	skipped atomic.Pointer[ipvs.UnreadableError] // by the last reading of the kernel's table
}

// counters count records since the start. Status and Scrape report them.
type counters struct {
	captured   atomic.Uint64
	found      atomic.Uint64
	outcomes   [conntable.NumOutcomes]atomic.Uint64 // of the peers' records
	shed       atomic.Uint64                        // our own records that found the table full
	injected   atomic.Uint64
	outrun     atomic.Uint64 // not injected: a local update was newer
	refused    atomic.Uint64 // failed injections and deletions
	reinjected atomic.Uint64
	expired    atomic.Uint64
	suppressed atomic.Uint64 // refreshes that were not announced
	refreshed  atomic.Uint64 // refreshed before peers would expire them
	handshakes atomic.Uint64 // announced because saru gave buckets away
	heldBack   atomic.Uint64 // records whose real server is unknown here
	contests   atomic.Uint64 // peers' records against connections that are served here
	filtered   atomic.Uint64 // of services that are not mirrored
}

// SetKeys replaces the keys used with the peers.
func (e *Engine) SetKeys(kr *seal.Keyring) { e.session.SetKeys(kr) }

// SetKernel sets the kernel to mirror.
func (e *Engine) SetKernel(k source.Kernel) { e.kernel = k }

// Synced reports whether this node has finished joining, and no other node has its
// name. The mirror and the kernel then have the connections that the reachable
// peers held when it joined.
func (e *Engine) Synced() bool { return e.synced.Load() && e.session.NameConflict() == "" }

// entries returns the mirror's size, tombstones included.
func (e *Engine) entries() int { return e.table.Len() + e.table.Tombstones() }
