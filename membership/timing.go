package membership

import (
	"time"

	"saru/internal/claim"
)

// These times decide a failover. The figures are for saru's default lease of 300 ms, with a tick
// every 50 ms. They count from the last heartbeat that got through.
//
//	2 ticks  suspectAfterMissedTicks  the peers renew their leases without a silent director
//	125 ms   deafTimeout              or without a director that does not hear them
//	184 ms   takeoverNoticeTicks      the peers give notice of a takeover, under quorum lan
//	250 ms   maxHoldWithoutRenewal    a holder without grants closes
//	273 ms   Holder.MayHaveLostLease  a holder that has not closed yet must join again
//	300 ms   Config.Lease             the kernel's lease is over, whatever the daemon does
//	334 ms   LeaseWait                the promises end, and the peers take the buckets
//	3 s      minPoorLinkSilence       even a peer with a poor link takes the buckets
const (
	// suspectAfterMissedTicks is the number of ticks without a heartbeat after which renewals no
	// longer wait for a peer. After a third tick the remainder of the kernel's lease would be
	// too short to survive a stall of this node.
	suspectAfterMissedTicks = 2
	// takeoverNoticeTicks is for how many ticks a node gives notice before it takes a director for
	// dead. A holder that has done without this node's acks needs that time to close (rule H11).
	takeoverNoticeTicks = 3
	// minPoorLinkSilence is how long a node waits for a silent peer while its link stays poor. It
	// is VRRP's default of three advertisements (RFC 9568, section 6.1).
	minPoorLinkSilence = 3 * time.Second
)

// LeaseWait returns the lease wait, L_w in docs/internals/protocol.md: how long other nodes must wait
// until a lease of this length has surely ended. It allows for a late kernel timer, and for
// each clock to be off by 1 %.
func LeaseWait(lease time.Duration) time.Duration { return claim.LeaseWait(lease) }

// deafTimeout returns for how long a peer may fail to confirm this node's heartbeats before it
// counts as deaf, which means unable to hear this node. The timeout is shorter than the
// kernel's lease, so that a deaf peer's missing acks do not end the lease.
func (c *Core) deafTimeout() time.Duration { return deafTimeoutFor(c.cfg.Lease) }

func deafTimeoutFor(lease time.Duration) time.Duration { return lease * 5 / 12 }

// maxHoldWithoutRenewal returns how long buckets stay open after the last granted heartbeat was
// sent (rule H4).
func (c *Core) maxHoldWithoutRenewal() time.Duration {
	if c.usesMajorityQuorum() && c.claimsResources() && !c.hasStalledSince(c.holder.Lease().StartedAt) {
		// The successor of a holder that is cut off cannot hear its claim, so the resources need time to stop.
		return c.cfg.Lease / 2
	}
	// An early release would only turn a short stall into a loss of the buckets. The margin keeps
	// this close before the lease may be lost.
	return c.cfg.Lease - min(c.cfg.Interval, c.cfg.Lease/100+2*claim.MaxTimerLateness)
}

// silenceTimeout returns for how long p may be silent before it counts as dead: until the longer
// of the two nodes' leases has surely ended.
func (c *Core) silenceTimeout(p *peer) time.Duration {
	if p.isHeard() && c.mayTimeOutAfterShortLease(p) {
		return LeaseWait(max(p.heartbeat.Lease, c.adaptiveLease.currentLease))
	}
	return LeaseWait(max(p.longestLease, c.cfg.Lease))
}

// longestInterval returns the longest time between two heartbeats of a peer with the same lease.
// Versions up to 0.3.0 tick six times in a lease, even if this node ticks more often.
func (c *Core) longestInterval() time.Duration { return max(c.cfg.Interval, c.cfg.Lease/6) }
