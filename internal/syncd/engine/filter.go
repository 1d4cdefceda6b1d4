package engine

import (
	"math"

	"saru/conntable"
	"saru/internal/syncd/filter"
)

// SetFilter replaces the filter. Entries of excluded services stay in the mirror
// until their deadline, but are no longer injected. Entries of newly included
// services are pulled from the peers.
func (e *Engine) SetFilter(f *filter.Filter) {
	e.filter.Store(f)
	e.session.PullAll()
}

// takes reports whether c is mirrored.
func (e *Engine) takes(c *conntable.Connection) bool { return e.filter.Load().Takes(c) }

// wants is like takes, and counts the records that it rejects.
func (e *Engine) wants(c *conntable.Connection) bool {
	if e.takes(c) {
		return true
	}
	e.filtered.Add(1)
	return false
}

// announces is wants for an entry of the local kernel. It also rejects clientless
// entries.
func (e *Engine) announces(c *conntable.Connection) bool { return !e.clientless(c) && e.wants(c) }

// clientless reports whether no client will ever use an entry of the own kernel: a
// probe of saru's, or a template that IPVS has invalidated by setting its ports to 65535
// (ip_vs_conn.c, ip_vs_check_template). Such records from older peers are still
// accepted, or the tables would differ.
func (e *Engine) clientless(c *conntable.Connection) bool {
	return c.Template && c.Virtual.Port() == math.MaxUint16 && c.Dest.Port() == math.MaxUint16 || e.owner.IsProbe(&c.Key)
}
