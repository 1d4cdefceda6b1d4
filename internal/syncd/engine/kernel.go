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
	// kernel reports whole seconds, and convertForKernel rounds up.
	deadlineTolerance = 3 * time.Second
	// nearExpiry is the remaining time below which an entry is so close to expiring that a
	// difference between kernel and mirror is not worth repairing.
	nearExpiry = 3 * time.Second
)

// minDeadlineExtension is by how much one copy of an entry must outlive another before the
// later deadline is injected or announced.
const minDeadlineExtension = 15 * time.Second

// readKernelTable calls fn for each entry of the kernel's table, as Kernel.ForEachEntry does.
// Lines that cannot be parsed are not an error: it returns them, and the status warns of them
// until a reading has none.
func (e *Engine) readKernelTable(pace func() error, fn func(*source.Entry)) (skipped *ipvs.UnreadableError, err error) {
	return e.readKernelTableWith(e.kernel.ForEachEntry, pace, fn)
}

// readKernelTableWith is readKernelTable for another method of reading than ForEachEntry.
func (e *Engine) readKernelTableWith(read func(func() error, func(*source.Entry)) error, pace func() error, fn func(*source.Entry)) (skipped *ipvs.UnreadableError, err error) {
	if err := read(pace, fn); err != nil && !errors.As(err, &skipped) {
		return nil, err
	}
	e.unreadableLines.Store(skipped)
	return skipped, nil
}

// recordOfEntry converts the kernel's entry k to a record for the mirror. The caller sets the
// version.
func (e *Engine) recordOfEntry(k *source.Entry) conntable.Record {
	r := conntable.Record{Connection: k.Connection, Remaining: k.Remaining}
	r.Timeout = max(r.Timeout, k.Remaining)
	source.ToMirrorForm(&r.Connection)
	e.translations.readSource(&r.Connection)
	if k.WasInjected {
		r.Flags |= conntable.FlagSync
	}
	return r
}

// convertForKernel sets c to r's form for injection. A connection gets its remaining time; the
// kernel restores the full timeout at the next packet. A template gets the full
// timeout, because it keeps the injected value for ever.
func convertForKernel(c *conntable.Connection, r *conntable.Record) {
	*c = r.Connection
	c.Client = source.KernelClient(&c.Key)
	c.Flags &= conntable.FlagBackupMask
	if !c.Template {
		// Round up to whole seconds: 0 would select the kernel's default.
		c.Timeout = min(r.Remaining+time.Second-1, max(c.Timeout, time.Second)) / time.Second * time.Second
	}
	if !c.Template && hasEnded(c) {
		// The copy must not outlive the original. Once the original is gone, its director may
		// choose another real server for the client's port, even during a move.
		c.Timeout = max(c.Timeout-time.Second, time.Second)
	}
}

// isStateReportedBySyncThreads reports whether the kernel's sync threads report entries in k's
// state (net/netfilter/ipvs/ip_vs_sync.c, ip_vs_sync_conn_needed).
func isStateReportedBySyncThreads(k *source.Entry) bool {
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
