package engine

import (
	"errors"
	"time"

	"saru/conntable"
	"saru/internal/syncd/source"
	"saru/ipvs"
	"saru/syncproto/kernelsync"
)

const (
	// deadlineTolerance is by how much the mirror's and the kernel's deadlines may differ. The
	// kernel reports whole seconds, and connForKernel rounds up.
	deadlineTolerance = 3 * time.Second
	// nearExpiry is the remaining time up to which an entry is not worth repairing.
	nearExpiry = 3 * time.Second
)

// refreshSlack is how much later than the kernel's a peer's deadline must be to
// justify an injection.
const refreshSlack = 15 * time.Second

// readTable is like Kernel.Entries, but unreadable lines are not an error. It returns those
// lines, and the status warns of them until a reading has none.
func (e *Engine) readTable(pace func() error, fn func(*source.Entry)) (skipped *ipvs.UnreadableError, err error) {
	if err := e.kernel.Entries(pace, fn); err != nil && !errors.As(err, &skipped) {
		return nil, err
	}
	e.unreadable.Store(skipped)
	return skipped, nil
}

// recordOfEntry converts k to a record without a version.
func recordOfEntry(k *source.Entry) conntable.Record {
	r := conntable.Record{Connection: k.Connection, Remaining: k.Remaining}
	r.Timeout = max(r.Timeout, k.Remaining)
	source.ToMirrorForm(&r.Connection)
	if k.Synced {
		r.Flags |= conntable.FlagSync
	}
	return r
}

// connForKernel converts r for injection. A connection gets its remaining time; the
// kernel restores the full timeout at the next packet. A template gets the full
// timeout, because it keeps the injected value for ever.
func connForKernel(r *conntable.Record) conntable.Connection {
	c := r.Connection
	c.Client = source.KernelClient(&c.Key)
	c.Flags &= conntable.FlagBackupMask
	if !c.Template {
		// Round up to whole seconds: 0 would select the kernel's default.
		c.Timeout = min(r.Remaining+time.Second-1, max(c.Timeout, time.Second)).Truncate(time.Second)
	}
	if !c.Template && hasEnded(&c) {
		// The copy must not outlive the original. Once the original is gone, its director may
		// choose another real server for the client's port, even during a move.
		c.Timeout = max(c.Timeout-time.Second, time.Second)
	}
	return c
}

// isReportedState reports whether the kernel's sync threads report entries in k's state
// (net/netfilter/ipvs/ip_vs_sync.c, ip_vs_sync_conn_needed).
func isReportedState(k *source.Entry) bool {
	if k.Template {
		return true
	}
	switch k.Protocol {
	case kernelsync.ProtoTCP:
		return 1<<k.State&(1<<1|1<<4|1<<5|1<<6|1<<7) != 0 // ESTABLISHED, FIN_WAIT, TIME_WAIT, CLOSE, CLOSE_WAIT
	case kernelsync.ProtoSCTP:
		return 1<<k.State&(1<<8|1<<9|1<<10|1<<11|1<<13) != 0 // ESTABLISHED, SHUTDOWN_..., CLOSED
	}
	return true
}

// hasEnded reports whether c is a TCP connection that is over, so that only a new SYN can
// revive its entry.
func hasEnded(c *conntable.Connection) bool {
	return c.Protocol == kernelsync.ProtoTCP && (c.State == source.TCPTimeWait || c.State == source.TCPClose || c.State == source.TCPLastAck)
}

// isClosingState reports whether a client has begun to close a connection in this state.
func isClosingState(protocol uint8, state uint16) bool {
	switch protocol {
	case source.TCP:
		return state >= source.TCPFinWait && state <= source.TCPLastAck
	case source.SCTP:
		return state > source.SCTPEstablished
	}
	return false
}
