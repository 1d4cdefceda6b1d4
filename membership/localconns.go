package membership

import (
	"time"

	"saru/partition"
)

// This file lets a bucket linger for as long as connections that end at this director use it
// (rule S7). The caller looks for those connections.

// Lingering returns the buckets that this node has given up and whose established flows it
// still admits, and when it released the last of them.
func (c *Core) Lingering() (buckets partition.Set, lastReleasedAt time.Duration) {
	buckets = c.handover.lingeringBuckets.Minus(c.holder.Open())
	for b := range buckets.All() {
		lastReleasedAt = max(lastReleasedAt, c.handover.releasedAtByBucket[b])
	}
	return buckets, lastReleasedAt
}

// EndUnusedLingering ends the lingering of the buckets that are not in use, and of those that
// were released more than limit ago (rule S7). The caller began to look for the buckets in use at
// searchedAt. Each bucket lingers for Config.Linger in any case, because a handshake may have no
// socket yet. EndUnusedLingering is for Config.HasLocalConns, and returns the buckets that it
// ended although they are in use.
func (c *Core) EndUnusedLingering(now, searchedAt time.Duration, inUse partition.Set, limit time.Duration) (expired partition.Set) {
	c.beginInput(now)
	lingering, _ := c.Lingering()
	for b := range lingering.All() {
		age := searchedAt - c.handover.releasedAtByBucket[b]
		switch {
		case age < c.cfg.Linger:
		// A handshake may be under way.
		case !inUse.Has(b):
			c.handover.lingeringBuckets.Remove(b)
		case age >= limit:
			c.handover.lingeringBuckets.Remove(b)
			expired.Add(b)
		}
	}
	c.finishInput()
	return expired
}

// interruptEstablishedFlows ends the moves of buckets that must be closed. Local connections
// outlast that, so it notes where they may be.
func (c *Core) interruptEstablishedFlows(buckets partition.Set) {
	h := &c.handover
	if c.cfg.HasLocalConns && c.lingersAfterRelease() {
		open := buckets.Intersect(c.holder.Open())
		for b := range open.All() {
			h.releasedAtByBucket[b] = c.now
		}
		h.interruptedBuckets = h.interruptedBuckets.Union(open).Union(buckets.Intersect(h.lingeringBuckets))
	}
	h.lingeringBuckets = h.lingeringBuckets.Minus(buckets)
	h.incomingBuckets = h.incomingBuckets.Minus(buckets)
}

// resumeLingering lets the interrupted buckets linger, since the next assignment may give this node
// other buckets than it had. gained has the buckets that are being opened.
func (c *Core) resumeLingering(gained partition.Set) {
	h := &c.handover
	if c.refusesBuckets() {
		h.interruptedBuckets = partition.Set{}
	}
	h.interruptedBuckets = h.interruptedBuckets.Minus(gained)
	closed := h.interruptedBuckets.Minus(c.holder.Open())
	if closed.Empty() || !c.canRenewLease() {
		return
	}
	h.lingeringBuckets = h.lingeringBuckets.Union(closed)
	h.interruptedBuckets = h.interruptedBuckets.Minus(closed)
}

// canRenewLease reports whether the quorum has answered this node since it last had to close a
// bucket. To linger without that would only end in another lapse of the lease.
func (c *Core) canRenewLease() bool {
	if !c.mayHoldBuckets() {
		return false
	}
	for s := range c.confirmableHeartbeats {
		if !c.holder.IsVoid(s.Round) && c.countVotes(s).IsAnswered {
			return true
		}
	}
	return false
}

// endLingeringBeforeLeave gives up the local connections after half of Config.LeaveWithin. The
// other half is for the rest of the daemon's stop, which a service manager limits.
func (c *Core) endLingeringBeforeLeave() {
	if c.operator.leaveRequested && c.now-c.operator.leaveRequestedAt >= c.cfg.LeaveWithin/2 {
		c.handover.lingeringBuckets = partition.Set{}
	}
}

// MovingBuckets returns the buckets in which one of the directors admits only established flows.
func MovingBuckets(all []Holding) (s partition.Set) {
	for i := range all {
		s = s.Union(all[i].Rest.Minus(all[i].Open))
	}
	return s
}
