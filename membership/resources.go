package membership

import "time"

// This file carries the claim on a share's resources: the operator's programs that may run on
// only one director. A director claims them first, and starts them once every peer has echoed
// that claim in a heartbeat without a claim of its own. So of two directors that claim at once,
// at least one sees the other's claim.

// A ResourceClaim is what a node knows of a peer's claim on the resources.
type ResourceClaim uint8

// The states of a peer's claim.
const (
	// ClaimUnknown means that the peer is not heard, or is of a version whose heartbeats have no
	// claim.
	ClaimUnknown ResourceClaim = iota
	// ClaimHeld means that the peer runs the resources, or is about to start them.
	ClaimHeld
	// ClaimUndecided means that the peer has no claim, but has not echoed this node's yet.
	ClaimUndecided
	// ClaimNone means that the peer has no claim, and has echoed this node's if there is one.
	ClaimNone
)

// SetResourceClaim sets whether this node claims the resources. While it does, Leave gives the
// share away but does not announce the leave, so that the peers go on seeing the claim.
func (c *Core) SetResourceClaim(now time.Duration, on bool) {
	c.now = now
	if !on {
		c.operator.resourcesClaimedSince = 0
	} else if !c.claimsResources() {
		c.operator.resourcesClaimedSince = c.holder.LastSeq() + 1
	}
}

func (c *Core) claimsResources() bool { return c.operator.resourcesClaimedSince != 0 }

func (c *Core) resourceClaimOf(p *peer) ResourceClaim {
	switch {
	case !p.isHeard() || c.isReplay(p) || !p.hasFlag(flagMore):
		return ClaimUnknown
	case p.heartbeat.moreFlags&moreFlagResources != 0:
		return ClaimHeld
	// A deaf peer never echoes the claim. The resources must not stay down for its sake.
	case !c.claimsResources() || c.isDeaf(p):
		return ClaimNone
	}
	if echoed := c.echoedHeartbeat(&p.heartbeat); echoed != nil && echoed.Seq() >= c.operator.resourcesClaimedSince {
		return ClaimNone
	}
	return ClaimUndecided
}
