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
	// exact is the tolerance between the mirror's and the kernel's deadlines. The
	// kernel reports whole seconds, and forKernel rounds up.
	exact = 3 * time.Second
	// dying is the remaining time up to which an entry is not worth repairing.
	dying = 3 * time.Second
)

// refreshSlack is how much later than the kernel's a peer's deadline must be to
// justify an injection.
const refreshSlack = 15 * time.Second

// readTable is like Kernel.Entries, but unreadable lines are not an error. It
// returns them, and status warns until a scan has none.
func (e *Engine) readTable(pace func() error, fn func(*source.Entry)) (skipped *ipvs.UnreadableError, err error) {
	if err := e.kernel.Entries(pace, fn); err != nil && !errors.As(err, &skipped) {
		return nil, err
	}
	e.skipped.Store(skipped)
	return skipped, nil
}

// recordOfEntry converts k to a record without a version.
func recordOfEntry(k *source.Entry) conntable.Record {
	r := conntable.Record{Connection: k.Connection, Remaining: k.Remaining}
	r.Timeout = max(r.Timeout, k.Remaining)
	source.KeyCall(&r.Connection)
	if k.Synced {
		r.Flags |= conntable.FlagSync
	}
	return r
}

// forKernel converts r for injection. A connection gets its remaining time; the
// kernel restores the full timeout at the next packet. A template gets the full
// timeout, because it keeps the injected value for ever.
func forKernel(r *conntable.Record) conntable.Connection {
	c := r.Connection
	c.Client = source.ClientOf(&c.Key)
	c.Flags &= conntable.FlagBackupMask
	if !c.Template {
		// Round up to whole seconds: 0 would select the kernel's default.
		c.Timeout = min(r.Remaining+time.Second-1, max(c.Timeout, time.Second)).Truncate(time.Second)
	}
	if !c.Template && ended(&c) {
		// The copy must not outlive the original. Once that is gone its director may
		// choose another real server for the port, even during a move.
		c.Timeout = max(c.Timeout-time.Second, time.Second)
	}
	return c
}

// reportable reports whether the kernel's sync threads report entries in k's state
// (net/netfilter/ipvs/ip_vs_sync.c, ip_vs_sync_conn_needed).
func reportable(k *source.Entry) bool {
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

// ended reports whether only a SYN can revive c.
func ended(c *conntable.Connection) bool {
	return c.Protocol == kernelsync.ProtoTCP && (c.State == source.TCPTimeWait || c.State == source.TCPClose || c.State == source.TCPLastAck)
}

// closing reports whether a client has begun to close a connection in this state.
func closing(protocol uint8, state uint16) bool {
	switch protocol {
	case source.TCP:
		return state >= source.TCPFinWait && state <= source.TCPLastAck
	case source.SCTP:
		return state > source.SCTPEstablished
	}
	return false
}
