package membership

import "testing"

func newSettledPair() (p *corePair, a, b *Core) {
	p = newCorePair(256)
	for range 100 {
		p.runInterval()
	}
	return p, p.cores[0], p.cores[1]
}

func (p *corePair) checkPeerClaim(t *testing.T, c *Core, want ResourceClaim) {
	t.Helper()
	if got := c.Snapshot(p.now).Members[1].Resources; got != want {
		t.Errorf("%s sees the claim %d, want %d", c.cfg.Node, got, want)
	}
}

func TestSimultaneousResourceClaimsSeeEachOther(t *testing.T) {
	p, a, b := newSettledPair()
	p.checkPeerClaim(t, a, ClaimNone)
	for range 2 {
		a.SetResourceClaim(p.now, true)
		b.SetResourceClaim(p.now, true)
		p.checkPeerClaim(t, a, ClaimUndecided)
		p.checkPeerClaim(t, b, ClaimUndecided)
		p.runInterval()
		p.checkPeerClaim(t, a, ClaimHeld)
		p.checkPeerClaim(t, b, ClaimHeld)
		b.SetResourceClaim(p.now, false)
		p.runInterval()
		p.checkPeerClaim(t, a, ClaimNone)
		a.SetResourceClaim(p.now, false)
		p.runInterval()
	}
}

func TestLeaveHandsOverAtOnceButEndsAfterTheResourceClaim(t *testing.T) {
	p, a, b := newSettledPair()
	a.SetResourceClaim(p.now, true)
	a.Leave(p.now)
	p.performActions(0)
	for range 2 * DefaultLeaveWithin / simInterval {
		p.runInterval()
		p.checkPeerClaim(t, b, ClaimHeld)
	}
	if s := b.Snapshot(p.now); a.HasLeft() || s.Open.Len() != 256 || s.Stats.Fences != 0 {
		t.Fatalf("a has left: %v; b has %d buckets after %d fences", a.HasLeft(), s.Open.Len(), s.Stats.Fences)
	}
	a.SetResourceClaim(p.now, false)
	for range leaveHeartbeatCount {
		p.runInterval()
	}
	if !a.HasLeft() {
		t.Error("a has not left")
	}
}

func TestSuccessorKeepsTheResourceClaim(t *testing.T) {
	p, a, _ := newSettledPair()
	a.SetResourceClaim(p.now, true)
	var hb Heartbeat
	if a.Successor(a.cfg, p.now).composeHeartbeat(&hb); hb.moreFlags&moreFlagResources == 0 {
		t.Error("the successor's heartbeat has no claim")
	}
}
