package membership

import (
	"slices"
	"time"
)

// In the active modes a stalled director's buckets move after a lease. If it is soon back, it gets the
// same buckets again (rule M2). They have its local connections, and bucket 0 gives it its role.

// maxBriefAbsence is how long VRRP waits for a silent master by default.
const maxBriefAbsence = minPoorLinkSilence

// ProvisionalUntil returns the time until which a stalled director's return may undo the last change
// of this node's state, or of the holder of bucket 0. The time ends on the stalled director first. So
// if that director has bucket 0 again in time, the change has become final nowhere.
func (c *Core) ProvisionalUntil() time.Duration {
	return max(c.reporting.provisionalUntil, c.reporting.resumeExpectedUntil)
}

// dividesShare reports whether a, which may be nil, lets several directors serve.
func (c *Core) dividesShare(a *Assignment) bool { return !c.cfg.Single && a != nil && len(a.Seats) > 1 }

// noteMissedRenewal must be called before this node closes for want of a lease. Under quorum majority
// a MASTER must step down before its successor starts, unless a stall has made that impossible.
func (c *Core) noteMissedRenewal() {
	mayKeepRole := !c.usesMajorityQuorum() || c.hasJustStalled()
	if mayKeepRole && c.dividesShare(c.assignment.current) && c.holder.HasOpen() {
		c.reporting.provisionalUntil = c.holder.Lease().StartedAt + maxBriefAbsence
	}
	c.expectToResume()
}

// expectToResume keeps the role of a holder that has just stalled, until it can know whether the other
// directors have stalled too. An assignment without buckets for it ends that time.
func (c *Core) expectToResume() {
	if c.hasJustStalled() && c.holder.HasOpen() && !c.assignment.ownedBuckets.Empty() {
		c.reporting.resumeExpectedUntil = c.now + c.maxLeaseWait + 3*c.cfg.Interval
	}
}

// hasJustStalled reports whether this node has just been late. Under quorum majority that counts only if
// the stall is why the votes are missing, or a successor may have started meanwhile.
func (c *Core) hasJustStalled() bool {
	lease := c.holder.Lease()
	renewal := c.findSentHeartbeat(lease.Seq)
	hasListenedInVain := renewal != nil && c.listeningTime()-renewal.sentAtListeningTime > c.deafTimeout()
	mustStepDownFirst := c.usesMajorityQuorum() && hasListenedInVain && c.now-lease.StartedAt < LeaseWait(c.cfg.Lease)
	return c.hasStalledSince(c.now-c.cfg.Interval) && !mustStepDownFirst
}

// noteAbsentPeers remembers the buckets of the peers that may have lost their seats by a stall.
func (c *Core) noteAbsentPeers(before *Assignment) {
	if !c.dividesShare(before) {
		return
	}
	for _, gone := range c.assignment.current.Gone {
		p := c.peer(gone.Node)
		if p == nil || !slices.Contains([]Cause{IsUnreachable, IsDeaf, HadToClose, WasSlow}, gone.Why) {
			continue
		}
		p.formerBuckets = before.Owned(p.id, p.incarnation)
		p.expectedUntil = p.lastHeardAt + maxBriefAbsence
		if p.formerBuckets.Has(0) {
			c.reporting.provisionalUntil = p.expectedUntil
		}
	}
}

// restoreFormerOwners returns a copy of owners in which the candidates that are back in time have
// their former buckets.
func (c *Core) restoreFormerOwners(owners []string, cs []candidate) []string {
	owners = slices.Clone(owners)
	for _, s := range cs {
		p := c.peer(s.Node)
		if p == nil || s.hasSeat() || c.now >= p.expectedUntil {
			continue
		}
		for b := range p.formerBuckets.All() {
			owners[b] = p.id.String()
		}
	}
	return owners
}
