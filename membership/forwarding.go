package membership

import (
	"slices"
	"time"
)

// In mode forward all clients pass the master. A director to which the master cannot pass them gets no
// buckets (rule M11). That is no lack of fitness: the director would serve well as the master. So it
// keeps its seat, and takes the lead as usual when the master dies, drains or becomes less fit.

// Forwarding is what a director in mode forward announces about the packets that the master passes on.
type Forwarding uint8

// The values are those on the wire.
const (
	// ForwardingUnknown stands for the other modes and for release 0.6.0, which ignores the other values.
	ForwardingUnknown Forwarding = iota
	// ForwardingWorks means that nothing speaks against giving the director buckets.
	ForwardingWorks
	// ForwardingFails means that the director wants buckets only if it is the master.
	ForwardingFails
)

// readForwarding ignores the values of later versions.
func (r *messageReader) readForwarding() Forwarding {
	if f := Forwarding(r.Uint8()); f <= ForwardingFails {
		return f
	}
	return ForwardingUnknown
}

// SetForwarding sets what this director announces.
func (c *Core) SetForwarding(now time.Duration, f Forwarding) {
	c.now = now
	c.health.forwarding = f
}

// Resign makes this director the most junior, if it is the master and has a successor.
func (c *Core) Resign(now time.Duration) {
	c.beginInput(now)
	c.master.mustResign = true
	c.finishInput()
	c.master.mustResign = false
}

// keepUnforwardedIfIndispensable lets all candidates have buckets if this master cannot take them itself.
func (c *Core) keepUnforwardedIfIndispensable(cs []candidate) {
	canTakeAll := slices.ContainsFunc(cs, func(s candidate) bool { return s.Node == c.id && s.canGainBuckets && !s.isFallback })
	if canTakeAll {
		return
	}
	for i := range cs {
		cs[i].isUnforwarded = false
	}
}

// isBetterAsMaster reports whether c gets nothing forwarded, and would serve better than the master.
// Both are degraded then, since a healthy director would already lead.
func (c *candidate) isBetterAsMaster(master *candidate) bool {
	if !c.isUnforwarded || !c.servesClients() || c.missesSomeDirectors {
		return false
	}
	return !master.servesClients() || c.failedTrackers < master.failedTrackers
}
