package source

import (
	"context"
	"time"

	"saru/conntable"
	"saru/ipvs/usersync"
)

// These are the values of the key kernel.source.
const (
	// Auto selects the module if it is installed, else BPF where it works, else the sync
	// threads.
	Auto = "auto"
	// BPF selects BPF programs for reports, and the backup sync thread for injections.
	BPF = "bpf"
	// Module selects the kernel module for both.
	Module = "module"
	// Daemon selects the kernel's sync threads for both.
	Daemon = "daemon"
)

// ReportsFirstPackets reports whether a source passes on a connection before its handshake
// ends.
func ReportsFirstPackets(source string) bool { return source == BPF || source == Module }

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
	// Lost returns how many datagrams of Inject and Delete were lost before the kernel read
	// them, counted from the start to the last check.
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
	// Remaining is the time until the entry expires, in whole seconds.
	Remaining time.Duration
	// Synced is true if a sync message created the entry, and false if a local packet did.
	Synced bool
	// Torn is true if a part of the entry was read before the last call of pace.
	Torn bool
}

// CommonLimits lists state that is kept outside IPVS, so that no source can report it.
var CommonLimits = []string{
	"FTP through LVS-NAT: conntrack holds a control connection's sequence offsets, so it outlives its director only " +
		"if the virtual address has as many digits as the real server's",
}

// Stats holds a Kernel's health and counters.
type Stats struct {
	// Source is "daemon" (the kernel's sync threads), "bpf", "module" or "none".
	Source string
	// Degraded describes what is wrong with capture or injection, or is empty.
	Degraded string
	// NotCovered lists the limits of this source, for the operator.
	NotCovered []string
	// Warnings lists the risks to this source, for the operator.
	Warnings []string
	// Malformed counts undecodable input, by reason.
	Malformed map[string]uint64
	// Captured counts the records from the kernel, and Injected those to the kernel.
	Captured uint64
	Injected uint64
	// Drops counts lost and refused records, in both directions.
	Drops uint64
	// Beats counts the tap's heartbeats that came back through the kernel.
	Beats uint64

	// EventBytesWritten is how many bytes of events the BPF programs have written, and
	// EventBytesMerged how many of these have reached the mirror.
	EventBytesWritten, EventBytesMerged uint64
}

// beatsToCatchUp is how many heartbeats must return to prove, on a busy machine, that earlier
// reports have arrived. The first may have been in flight already; the second pushes the
// reports out of the kernel.
const beatsToCatchUp = 2

// HasCaughtUp reports whether the mirror has the reports that were pending when before was
// taken. It is also true if the source cannot know, or is broken so that waiting does not
// help.
func (s Stats) HasCaughtUp(before Stats) bool {
	switch s.Source {
	case Daemon:
		return s.Degraded != "" || s.Beats-before.Beats >= beatsToCatchUp
	case BPF:
		return s.EventBytesMerged >= before.EventBytesWritten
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
	// MayOverwrite reports whether an injection may overwrite r, which packets have touched.
	MayOverwrite(r *usersync.Record) bool
	// Reconcile compares table with the mirror after events may have been lost. With
	// reinjectAll it also injects the peers' untouched connections again.
	Reconcile(table Dumper, mark bool) (ReconcileResult, error)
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

// ReconcileResult holds the results of Mirror.Reconcile.
type ReconcileResult struct {
	// Entries counts the entries in the kernel.
	Entries int
	// Updates counts the missed updates that were now announced.
	Updates int
	// Ended counts the missed expiries.
	Ended int
	// Reinjected counts the connections that were injected again.
	Reinjected int
}
