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

// An Engine drives the protocol, one turn at a time. Its own goroutine takes the
// turns; a backup takes over while that goroutine is blocked. It is a task.
type Engine struct {
	// Fixed by New.
	log           *slog.Logger
	events        *eventlog.Log
	cluster       uint32
	id            membership.NodeID
	host          uint64
	share         uint16
	shares        []uint16 // ids of all shares of this process
	seeds         []netip.AddrPort
	interval      time.Duration // as configured; Core.Interval may be shorter
	start         time.Time
	leave         context.Context
	wantsRealtime bool
	single        bool // mode single
	onLead        func()
	onPing        func(n uint64)                 // may be nil
	onHoldings    func(all []membership.Holding) // may be nil
	onPunctual    func(peers int)                // may be nil

	// The kernel and syncd, also fixed.
	filter   Filter           // nil without a share
	short    ShortLeaseFilter // the same filter, or nil
	applier  *applier
	barriers *local.Barriers // nil where there are no connections to wait for

	// Shared between goroutines without a lock.
	calls     chan func(now time.Duration)
	wakeFD    int
	poller    *poller
	up        chan struct{}
	switched  chan struct{}
	master    atomic.Bool     // this node is the master
	done      atomic.Uint64   // turns taken by Run
	overdue   rawsys.Deadline // when the backups step in for the next tick
	ownsUntil atomic.Int64    // copy of Core.OwnsUntil

	turns sync.Mutex // held for each turn; guards the fields below

	// The protocol.
	core                   *membership.Core
	config                 membership.Config         // of core
	earlierBeats           uint64                    // heartbeats of earlier cores: the filter's numbers must only grow
	later                  []func(now time.Duration) // replies to the core, run after its current actions
	failedEnter            uint64                    // the token of the last Enter whose failure was logged
	nextTick               time.Duration
	deadline               time.Duration // for leaving; 0: not leaving
	sleep                  rawsys.SuspendClock
	holdings, lastHoldings []membership.Holding
	punctual               int // as last passed to onPunctual

	// This director's condition.
	faults fault.Table
	// weight is the operator's choice. trialWeight replaces it while the director is on trial.
	weight, trialWeight uint16
	held                bool // the share is kept closed while its division changes

	// The network, and buffers for it.
	paths          []*transport.Path
	opener         *seal.Opener
	peers          map[membership.NodeID]peerAddr
	flooded        time.Duration // when the last frame for all directors arrived
	rejected       rejections
	decoder        membership.Decoder
	plain, out, in []byte
	to             []netip.AddrPort

	// For the status.
	opened, armErrors, confirmErrors uint64
	drops                            map[error]uint64
	lateConflicts                    uint64 // conflicts that came too late to delay the start
	backupTurns                      uint64 // turns taken by backups
	worstTick                        time.Duration
	realtime                         string // why real-time priority was refused, or ""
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
	addr netip.AddrPort // that its datagrams come from
	mac  [6]byte        // that its frames come from
	// frames is when the last one came, 0 while none has.
	frames time.Duration
}
