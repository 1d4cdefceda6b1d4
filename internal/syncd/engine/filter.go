package engine

import (
	"math"

	"saru/conntable"
	"saru/internal/syncd/settings"
)

// SetFilter replaces the filter. Entries of excluded services stay in the mirror
// until their deadline, but are no longer injected. Entries of newly included
// services are pulled from the peers.
func (e *Engine) SetFilter(f *settings.Filter) {
	e.filter.Store(f)
	e.session.PullAll()
}

// takes reports whether c is mirrored.
func (e *Engine) takes(c *conntable.Connection) bool { return e.filter.Load().Selects(c) }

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
// probe of saru's, or an invalidated template.
func (e *Engine) clientless(c *conntable.Connection) bool {
	return invalidated(c) || e.owner.IsProbe(&c.Key)
}

// invalidated reports whether c is a template that IPVS has given up because its real
// server is gone or quiescent. The kernel sets the real server's port to 65535
// (net/netfilter/ipvs/ip_vs_conn.c, ip_vs_check_template).
func invalidated(c *conntable.Connection) bool {
	return c.Template && c.Dest.Port() == math.MaxUint16
}

// hidesSuccessor reports whether c is an invalidated template that has kept its key, as
// on Linux 7.x. Older releases announce those, and such a record would replace the
// client's valid template. Earlier kernels also set the virtual port to 65535. Records
// with that key are harmless, and are accepted so that the tables do not differ.
func hidesSuccessor(c *conntable.Connection) bool {
	return invalidated(c) && c.Virtual.Port() != math.MaxUint16
}
