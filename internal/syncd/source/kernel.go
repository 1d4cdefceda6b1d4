package source

import (
	"context"
	"time"

	"saru/conntable"
	"saru/ipvs/usersync"
)

// Values of kernel.source.
const (
	SourceAuto   = "auto"   // the module if installed, else BPF where it works, else the sync threads
	SourceBPF    = "bpf"    // BPF programs report, and the backup sync thread injects
	SourceModule = "module" // the module alone
	SourceDaemon = "daemon" // the kernel's sync threads alone
)

// ReportsFirstPackets says whether a source reports a connection before its handshake ends.
func ReportsFirstPackets(source string) bool { return source == SourceBPF || source == SourceModule }

// A Kernel is the engine's view of IPVS. It reports connections to a Mirror.
type Kernel interface {
	// Inject creates or updates entries, no faster than the kernel takes them. The
	// last ones may still be in flight when it returns.
	Inject(conns []conntable.Connection) error
	// Delete removes an entry. Traffic may keep the entry alive, so the caller must
	// check later.
	Delete(c conntable.Connection) error
	// Settle waits until the kernel has processed all earlier calls of Inject and
	// Delete, or ctx ends. It may block Inject, so do not call it for each record.
	Settle(ctx context.Context) error
	// Lost returns how many datagrams of Inject and Delete were lost before the
	// kernel read them, from the start to the last check.
	Lost() uint64
	// Entries calls fn for each entry of the kernel's table; fn must not retain it.
	// This is no snapshot: while the table changes, entries may be missed or
	// repeated. Entries calls pace before each slice, on the same goroutine, and
	// stops at its error. After an *ipvs.UnreadableError, fn has seen all other
	// entries.
	Entries(pace func() error, fn func(*Entry)) error
	// Services returns the real servers and their total connection count.
	Services() (Services, error)
	Stats() Stats
}

// An Entry is a connection in the kernel's table. Key, Dest and State are always
// known. If the source lacks Flags and Timeout, they are guessed from the services.
// Other missing fields stay zero.
type Entry struct {
	conntable.Connection
	Remaining time.Duration // until it expires, whole seconds
	Synced    bool          // made by a sync message, else by a packet here
	Torn      bool          // partly read before the last call of pace
}

// NoSourceCovers lists state that is kept outside IPVS, so that no source can
// report it.
var NoSourceCovers = []string{
	"FTP through LVS-NAT: conntrack holds a control connection's sequence offsets, so it outlives its director only " +
		"if the virtual address has as many digits as the real server's",
}

// Stats holds a Kernel's health and counters.
type Stats struct {
	Source     string            // "daemon" (the kernel's sync threads), "bpf", "module" or "none"
	Degraded   string            // what is wrong with capture or injection, if anything
	NotCovered []string          // limits of this source, for the operator
	Warnings   []string          // risks to this source
	Malformed  map[string]uint64 // undecodable input, by reason
	Captured   uint64            // records from the kernel
	Injected   uint64            // records to the kernel
	Drops      uint64            // losses and refusals, in both directions
	Beats      uint64            // round trips of the probe through the kernel

	Written, Merged uint64 // bytes of BPF events: from the kernel, and in the mirror
}

// captureBeats is how many heartbeats must return to prove, on a busy machine, that earlier
// reports have arrived. One may have been in flight; the next pushes.
const captureBeats = 2

// CaughtUp reports whether the mirror has the reports that were pending at before. It is
// also true if the source cannot tell, or is broken so that waiting does not help.
func (s Stats) CaughtUp(before Stats) bool {
	switch s.Source {
	case SourceDaemon:
		return s.Degraded != "" || s.Beats-before.Beats >= captureBeats
	case SourceBPF:
		return s.Merged >= before.Written
	}
	return true
}

// A Mirror receives a source's reports. The engine is one. Its methods may be called
// concurrently, and do not retain their arguments.
type Mirror interface {
	// Captured takes a report without a timestamp, as the sync threads make them.
	Captured(c *conntable.Connection)
	// Event takes a timestamped report of a packet or an expiry.
	Event(r *usersync.Record)
	// Has reports whether the mirror knows the connection, alive or deleted.
	Has(k conntable.Key) bool
	// Yields reports whether an injection may overwrite r, which packets have touched.
	Yields(r *usersync.Record) bool
	// Reconcile compares table with the mirror after events may have been lost. With
	// mark it also injects the peers' untouched connections again.
	Reconcile(table Dumper, mark bool) (Reconciled, error)
}

// A Dumper reads the kernel's table.
type Dumper interface {
	Dump(fn func(*usersync.Record) error) error
}

// A Finder is a Dumper that can also look up one entry.
type Finder interface {
	Dumper
	Find(c *conntable.Connection) (usersync.Record, bool, error)
}

// Reconciled holds the results of Mirror.Reconcile.
type Reconciled struct {
	Entries    int // in the kernel
	Updates    int // missed updates, now announced
	Gone       int // missed expiries
	Reinjected int // peers' connections injected again
}
