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
	e.peerSession.PullAll()
}

// isMirrored reports whether the filter selects c's service.
func (e *Engine) isMirrored(c *conntable.Connection) bool { return e.filter.Load().Selects(c) }

// passesFilter is like isMirrored, and counts the records that it rejects.
func (e *Engine) passesFilter(c *conntable.Connection) bool {
	if e.isMirrored(c) {
		return true
	}
	e.recordsFilteredOut.Add(1)
	return false
}

// shouldAnnounce reports whether an entry of the local kernel is sent to the peers: it must
// have a real client, and its service must be mirrored. Entries of other services are counted.
func (e *Engine) shouldAnnounce(c *conntable.Connection) bool {
	return !e.hasNoClient(c) && e.passesFilter(c)
}

// hasNoClient reports whether no client will ever use an entry of the local kernel. That holds
// for saru's probes and for invalidated templates.
func (e *Engine) hasNoClient(c *conntable.Connection) bool {
	return isInvalidatedTemplate(c) || e.ownership.IsProbe(&c.Key)
}

// isInvalidatedTemplate reports whether c is a template that IPVS has given up because its real
// server is gone or quiescent. The kernel sets the real server's port to 65535
// (net/netfilter/ipvs/ip_vs_conn.c, ip_vs_check_template).
func isInvalidatedTemplate(c *conntable.Connection) bool {
	return c.Template && c.Dest.Port() == math.MaxUint16
}

// shadowsValidTemplate reports whether c is an invalidated template that has kept its key, as
// on Linux 7.x. Older releases announce those, and such a record would replace the
// client's valid template. Earlier kernels also set the virtual port to 65535. Records
// with that key are harmless, and are accepted so that the tables do not differ.
func shadowsValidTemplate(c *conntable.Connection) bool {
	return isInvalidatedTemplate(c) && c.Virtual.Port() != math.MaxUint16
}
