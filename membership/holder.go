package membership

import (
	"time"

	"saru/partition"
)

// kernelState is the holder's view of the kernel's table, and its pending changes.
type kernelState struct {
	// open are the buckets that may be open, counting those of a pending Apply.
	open partition.Set
	// readBackOpen are the buckets that were open at the last read-back.
	readBackOpen partition.Set
	// established is the established set at the last read-back.
	established partition.Set
	// readBackFailed is set while the content of the table is unknown.
	readBackFailed bool
	// applyPending is set from an Apply until its answer.
	applyPending bool
	// pendingOpen is the Open set of the pending Apply.
	pendingOpen partition.Set
	// pendingEstablished is the Rest set of the pending Apply.
	pendingEstablished partition.Set
	// toClose are the buckets that must be closed, whatever the assignment is.
	toClose partition.Set
	// closeAll is set while the whole table must be closed, after a fence or to leave.
	closeAll bool
}

// leaseState holds the sent heartbeats, and the one that last renewed the lease.
type leaseState struct {
	// lastSent is the number of the newest heartbeat.
	lastSent uint64
	sent     [sentRingSize]sentHeartbeat
	// minConfirmable is the number of the oldest heartbeat that may still renew the lease
	// (H4).
	minConfirmable uint64
	// lastConfirmed is the number of the heartbeat that last renewed the lease, or 0.
	lastConfirmed uint64
	// startedAt is when the last confirmed heartbeat was sent. The lease counts from then.
	startedAt time.Duration
	// length is the length of the lease that the last confirmed heartbeat gave.
	length time.Duration
	// heldSince is when this node last held no bucket.
	heldSince time.Duration
}

// claimState decides when a bucket may be claimed and opened.
type claimState struct {
	// lastOmittedIn has, for each bucket, the number of the newest heartbeat that did not
	// claim it (H3).
	lastOmittedIn [MaxBuckets]uint64
	// releasedAt has, for each bucket, the latest time at which a peer may have released it
	// (S4).
	releasedAt [MaxBuckets]time.Duration
	// settleStartedFor has, for each bucket, the value of lastOmittedIn when a grant last set
	// releasedAt. So only the first grant of a claim starts the wait.
	settleStartedFor [MaxBuckets]uint64
	// withdrawn are the buckets with split votes that are not claimed until the next tick
	// (H5).
	withdrawn partition.Set
	// everWithdrawn are the wanted buckets that have been withdrawn before. Their refusal
	// causes no early retry.
	everWithdrawn partition.Set
	// retryAt is when refused claims are repeated without waiting for a tick, or 0.
	retryAt time.Duration
}

// setHeld records the buckets that the kernel may have open, and its established set.
func (c *Core) setHeld(open, established partition.Set) {
	if c.kernel.open.Empty() && c.kernel.established.Empty() {
		c.lease.heldSince = c.now
	}
	c.kernel.open, c.kernel.established = open, established
}

// holdsBuckets reports whether this node has buckets, and so needs a lease.
func (c *Core) holdsBuckets() bool { return !c.kernel.open.Empty() || !c.kernel.established.Empty() }

// isKnownClosed reports whether the kernel's table was read back empty, and no Apply is
// under way.
func (c *Core) isKnownClosed() bool {
	return !c.holdsBuckets() && !c.kernel.applyPending && !c.kernel.readBackFailed
}

// The reasons for closing buckets, as events and the status give them.
const (
	reasonStalled           = "this daemon was stopped, or its machine too busy, for longer than a lease"
	reasonSuspended         = "this machine was suspended"
	reasonClone             = "another machine uses this node's name"
	reasonTableReplaced     = "another program changed the packet filter"
	reasonRequested         = "on request"
	reasonLinkDown          = "no carrier on the share's interface, or its filter is not usable"
	reasonFramesLost        = "frames to the shared MAC reach other directors, but not this one"
	reasonLeaseLapsed       = "the lease lapsed"
	reasonNoAcks            = "no lease for half its time: others do not answer"
	reasonNotHeard          = "no lease for half its time: others do not hear this node"
	reasonRefused           = "a voter refused it"
	reasonPromisedElsewhere = "promised to another director"
	reasonLostConflict      = "another director keeps it after a split"
	reasonOtherDivision     = "other directors divide the share for other virtual services; configure the same services on all"
	reasonHandedOver        = "handed over"
	reasonLeaving           = "leaving"
)

// closeOnLeaseExpiry closes the buckets whose lease was not renewed in time (H4, H6, H7).
func (c *Core) closeOnLeaseExpiry() {
	if !c.holdsBuckets() {
		return
	}
	held := c.now - max(c.lease.startedAt, c.lease.heldSince)
	lease := c.cfg.Lease
	if c.lease.lastConfirmed != 0 && (held > lease-lease/100-maxTimerLateness || c.wasReplacedInPause()) && c.state != Fenced {
		c.fence(reasonLeaseLapsed)
		return
	}
	if held <= c.maxUnrenewedHold() {
		if c.state != Fenced {
			c.requestWake(max(c.lease.startedAt, c.lease.heldSince) + c.maxUnrenewedHold() + time.Microsecond)
		}
		return
	}
	c.handover.taking, c.handover.lingering = partition.Set{}, partition.Set{}
	if c.requestClose(c.kernel.open, reasonNoAcks) && !c.usesMajority() {
		for _, p := range c.peers {
			if p.isHeardDirector() && c.isDeaf(p) && !c.isHeardByOthers(p) {
				c.stats.Mutes++
				c.report.closeReason = reasonNotHeard
				break
			}
		}
	}
}

// requestClose marks the buckets s for closing. Heartbeats that were armed earlier can no
// longer renew the lease (H4). It reports whether the request is new.
func (c *Core) requestClose(s partition.Set, reason string) bool {
	c.handover.lingering = c.handover.lingering.Minus(s)
	c.handover.taking = c.handover.taking.Minus(s)
	if c.kernel.toClose.Contains(s) {
		return false
	}
	c.kernel.toClose = c.kernel.toClose.Union(s)
	c.report.closeReason = reason
	c.lease.minConfirmable = c.lease.lastSent + 1
	return true
}

// hasLeaseLapsed reports whether the kernel surely admits nothing. The lease has ended, and
// cannot be renewed until the table is known to be closed.
func (c *Core) hasLeaseLapsed() bool {
	return c.kernel.closeAll && c.now-max(c.lease.startedAt, c.lease.heldSince) > LeaseWait(c.cfg.Lease)
}

// confirmableHeartbeats yields the sent heartbeats that can still be confirmed, newest first.
func (c *Core) confirmableHeartbeats(yield func(*sentHeartbeat) bool) {
	for n := c.lease.lastSent; n > 0 && n+sentRingSize > c.lease.lastSent; n-- {
		s := &c.lease.sent[n%sentRingSize]
		if s.n != n || c.now-s.sentAt >= c.armedFor(s) {
			return
		}
		if !yield(s) {
			return
		}
	}
}

// canCountVotes reports whether the acks of s may be counted now. If there is no ack, the
// sockets must have been drained since s was sent. This node may have stalled just before
// sending, and missed a peer whose ack it needs.
func (c *Core) canCountVotes(s *sentHeartbeat) bool {
	if c.clock.socketsDrained || len(s.acks) > 0 {
		return true
	}
	c.requestWake(c.now)
	return false
}

// closeRefusedBuckets closes the buckets that a voter refused (H4).
func (c *Core) closeRefusedBuckets() {
	if c.kernel.open.Empty() {
		return
	}
	for s := range c.confirmableHeartbeats {
		if !s.hasRefusal {
			continue
		}
		v := c.countVotes(s)
		lost := v.refused.Intersect(s.open).Intersect(c.kernel.open).Minus(c.kernel.toClose)
		for b := range lost.All() {
			if c.claims.lastOmittedIn[b] > s.n {
				// The bucket was given up after s, and has been granted again.
				lost.Remove(b)
			}
		}
		if !lost.Empty() {
			c.stats.LostGrants += uint64(lost.Len())
			c.requestClose(lost, reasonRefused)
		}
	}
}

// bucketsToOpen returns the buckets that may be opened now. The quorum has granted them for
// the heartbeat that last renewed the lease or for a newer one, and no later heartbeat left
// them out (H3).
func (c *Core) bucketsToOpen() partition.Set {
	var all partition.Set
	if c.kernel.closeAll || c.kernel.readBackFailed {
		return all
	}
	for s := range c.confirmableHeartbeats {
		if s.n < c.lease.lastConfirmed || s.n < c.lease.minConfirmable {
			break
		}
		if s.want.Empty() || !c.canCountVotes(s) {
			continue
		}
		v := c.countVotes(s)
		if !c.isGrantCurrent(s, &v) {
			continue
		}
		for b := range v.gain.Minus(all).All() {
			void := c.claims.lastOmittedIn[b] > s.n && !c.hasBug(bugOldGrantOpens)
			if void || c.kernel.open.Has(b) || !c.assignment.owned.Has(b) && !c.handover.taking.Has(b) {
				continue
			}
			if c.usesMajority() && c.claims.settleStartedFor[b] != c.claims.lastOmittedIn[b] && !c.hasBug(bugSettlesOnlyHeard) {
				// A director that this node does not hear may have just released it (S4).
				c.claims.settleStartedFor[b], c.claims.releasedAt[b] = c.claims.lastOmittedIn[b], c.now
			}
			if at := c.claims.releasedAt[b] + c.cfg.Settle; c.now < at && !c.hasBug(bugSkipsSettle) {
				c.requestWake(at)
				continue
			}
			all.Add(b)
		}
	}
	return all
}

// reconcileFilter requests the kernel's sets that follow from the assignment, the grants, the
// buckets to close, and the planned moves. Only one Apply is pending at a time. Until its
// read-back, both the old and the new buckets count as open (H4).
func (c *Core) reconcileFilter() {
	if c.kernel.applyPending {
		return
	}
	var release partition.Set
	// No bucket lingers when everything is being closed.
	if !c.kernel.closeAll {
		release = c.bucketsToRelease().Intersect(c.kernel.open).Minus(c.kernel.toClose)
	}
	gained := c.bucketsToOpen()
	open := c.kernel.open.Minus(release).Minus(c.kernel.toClose).Union(gained)
	for b := range release.All() {
		c.handover.releasedAt[b] = c.now
		c.stats.Handovers++
		c.report.closeReason = reasonHandedOver
	}
	if !c.hasBug(bugSkipsLinger) {
		c.handover.lingering = c.handover.lingering.Union(release)
	}
	established := open.Union(c.handover.lingering).Union(c.handover.taking)
	if c.kernel.closeAll {
		open, established = partition.Set{}, partition.Set{}
	}
	if open == c.kernel.readBackOpen && established == c.kernel.established && !c.kernel.readBackFailed {
		c.kernel.toClose = c.kernel.toClose.Intersect(c.kernel.open)
		c.finishCloseAll()
		return
	}
	c.kernel.applyPending, c.kernel.pendingOpen, c.kernel.pendingEstablished = true, open, established
	c.addAction(Action{Kind: Apply, Open: open, Rest: established, Gained: gained})
	if c.hasBug(bugReleaseBeforeReadBack) {
		c.setHeld(open, c.kernel.established)
		return
	}
	c.setHeld(c.kernel.open.Union(open), c.kernel.established)
}

// renewLease renews the lease for the newest heartbeat whose grants cover all buckets
// that may be open (H3).
func (c *Core) renewLease() {
	if !c.holdsBuckets() || c.kernel.readBackFailed || c.kernel.closeAll {
		return
	}
	for s := range c.confirmableHeartbeats {
		if s.n <= c.lease.lastConfirmed || s.n < c.lease.minConfirmable {
			return
		}
		if !c.canCountVotes(s) {
			continue
		}
		v := c.countVotes(s)
		if !v.quorumAnswered || !v.keep.Union(v.gain).Contains(c.kernel.open) || !c.isGrantCurrent(s, &v) {
			continue
		}
		c.lease.lastConfirmed, c.lease.startedAt, c.lease.length = s.n, s.sentAt, s.lease
		c.stats.Confirms++
		c.addAction(Action{Kind: Confirm, N: s.n, Lease: s.lease})
		return
	}
}
