package membership

import (
	"time"

	"saru/partition"
)

// kernelState is the holder's view of the kernel's table, and its pending changes.
type kernelState struct {
	open      partition.Set // buckets that may be open
	readBack  partition.Set // buckets that were open at the last read-back
	rest      partition.Set // the set rest at the last read-back
	unknown   bool          // the last read-back failed
	applying  bool          // an Apply is under way
	asked     partition.Set // its Open
	askedRest partition.Set // its Rest
	toClose   partition.Set // to be closed, whatever the assignment says
	closeAll  bool
}

// leaseState has the sent heartbeats, and the one that the lease rests on.
type leaseState struct {
	n          uint64 // the newest heartbeat
	sent       [ringSize]sentHB
	minConfirm uint64        // older heartbeats cannot renew the lease (H4)
	confirmed  uint64        // the heartbeat that last renewed it
	confirmAt  time.Duration // when that heartbeat was sent
	length     time.Duration // of its lease
	heldSince  time.Duration // when this node last held nothing
}

// claimState decides when a bucket may be claimed and opened.
type claimState struct {
	omitted    [MaxBuckets]uint64        // the newest heartbeat that did not claim it (H3)
	releasedAt [MaxBuckets]time.Duration // when a peer may last have released it (S4)
	settled    [MaxBuckets]uint64        // the value of omitted when a grant set releasedAt
	yielding   partition.Set             // not claimed until the next tick (H5)
	yielded    partition.Set             // claimed again since; a refusal causes no retry
	retryAt    time.Duration             // when refused claims are repeated early, or 0
}

// setHeld records the buckets that the kernel may have open, and those in rest.
func (c *Core) setHeld(open, rest partition.Set) {
	if c.kernel.open.Empty() && c.kernel.rest.Empty() {
		c.lease.heldSince = c.now
	}
	c.kernel.open, c.kernel.rest = open, rest
}

// holds reports whether this node has buckets, and so needs a lease.
func (c *Core) holds() bool { return !c.kernel.open.Empty() || !c.kernel.rest.Empty() }

// knownClosed reports whether the kernel's table was read back empty, and no Apply is
// under way.
func (c *Core) knownClosed() bool { return !c.holds() && !c.kernel.applying && !c.kernel.unknown }

// Why buckets were closed.
const (
	whyLate      = "this daemon was stopped, or its machine too busy, for longer than a lease"
	whySlept     = "this machine was suspended"
	whyClone     = "another machine uses this node's name"
	whyLost      = "another program changed the packet filter"
	whyAsked     = "on request"
	whyLink      = "no carrier on the share's interface, or its filter is not usable"
	whyFrames    = "frames to the shared MAC reach other directors, but not this one"
	whyLapsed    = "the lease lapsed"
	whyUnheard   = "no lease for half its time: others do not answer"
	whyMute      = "no lease for half its time: others do not hear this node"
	whyRefused   = "a voter refused it"
	whyPromised  = "promised to another director"
	whySplit     = "another director keeps it after a split"
	whyEstranged = "other directors divide the share for other virtual services; configure the same services on all"
	whyTaken     = "handed over"
	whyLeaving   = "leaving"
)

// guard closes the buckets whose lease was not renewed in time (H4, H6, H7).
func (c *Core) guard() {
	if !c.holds() {
		return
	}
	held := c.now - max(c.lease.confirmAt, c.lease.heldSince)
	lease := c.cfg.Lease
	if c.lease.confirmed != 0 && (held > lease-lease/100-lateness || c.replaced()) && c.state != Fenced {
		c.fence(whyLapsed)
		return
	}
	if held <= c.holdFor() {
		if c.state != Fenced {
			c.later(max(c.lease.confirmAt, c.lease.heldSince) + c.holdFor() + time.Microsecond)
		}
		return
	}
	c.handover.taking, c.handover.lingering = partition.Set{}, partition.Set{}
	if c.giveUp(c.kernel.open, whyUnheard) && !c.majority() {
		for _, p := range c.peers {
			if p.director() && c.deaf(p) && !c.othersHearUs(p) {
				c.stats.Mutes++
				c.report.closeWhy = whyMute
				break
			}
		}
	}
}

// giveUp requests that s be closed. Heartbeats armed before that can no longer renew
// the lease (H4). It reports whether the request is new.
func (c *Core) giveUp(s partition.Set, why string) bool {
	c.handover.lingering = c.handover.lingering.Minus(s)
	c.handover.taking = c.handover.taking.Minus(s)
	if c.kernel.toClose.Contains(s) {
		return false
	}
	c.kernel.toClose = c.kernel.toClose.Union(s)
	c.report.closeWhy = why
	c.lease.minConfirm = c.lease.n + 1
	return true
}

// lapsed reports whether the kernel surely accepts nothing. The lease has ended, and
// cannot be renewed until the table is known to be closed.
func (c *Core) lapsed() bool {
	return c.kernel.closeAll && c.now-max(c.lease.confirmAt, c.lease.heldSince) > Watch(c.cfg.Lease)
}

// recent yields the sent heartbeats that can still be confirmed, newest first.
func (c *Core) recent(yield func(*sentHB) bool) {
	for n := c.lease.n; n > 0 && n+ringSize > c.lease.n; n-- {
		s := &c.lease.sent[n%ringSize]
		if s.n != n || c.now-s.at >= c.armedFor(s) {
			return
		}
		if !yield(s) {
			return
		}
	}
}

// decidable reports whether the answers to s may be judged now. Without any answer the
// sockets must have been drained since s was sent. This node may have stalled just
// before sending, and missed a peer whose answer it needs.
func (c *Core) decidable(s *sentHB) bool {
	if c.clock.drained || len(s.acks) > 0 {
		return true
	}
	c.later(c.now)
	return false
}

// closeRefused closes the buckets that a voter refused (H4).
func (c *Core) closeRefused() {
	if c.kernel.open.Empty() {
		return
	}
	for s := range c.recent {
		if !s.refused {
			continue
		}
		v := c.granted(s)
		lost := v.refused.Intersect(s.open).Intersect(c.kernel.open).Minus(c.kernel.toClose)
		for b := range lost.All() {
			if c.claims.omitted[b] > s.n {
				lost.Remove(b) // already given up, and granted again since
			}
		}
		if !lost.Empty() {
			c.stats.LostGrants += uint64(lost.Len())
			c.giveUp(lost, whyRefused)
		}
	}
}

// gains returns the buckets that may be opened now. The quorum has granted them for
// the lease's heartbeat or a newer one, and no later heartbeat left them out (H3).
func (c *Core) gains() partition.Set {
	var all partition.Set
	if c.kernel.closeAll || c.kernel.unknown {
		return all
	}
	for s := range c.recent {
		if s.n < c.lease.confirmed || s.n < c.lease.minConfirm {
			break
		}
		if s.want.Empty() || !c.decidable(s) {
			continue
		}
		v := c.granted(s)
		if !c.covers(s, &v) {
			continue
		}
		for b := range v.gain.Minus(all).All() {
			void := c.claims.omitted[b] > s.n && !c.hasBug(noVoid)
			if void || c.kernel.open.Has(b) || !c.plan.mine.Has(b) && !c.handover.taking.Has(b) {
				continue
			}
			if c.majority() && c.claims.settled[b] != c.claims.omitted[b] && !c.hasBug(settlesOnlyHeard) {
				// A director that this node does not hear may have just released it (S4).
				c.claims.settled[b], c.claims.releasedAt[b] = c.claims.omitted[b], c.now
			}
			if at := c.claims.releasedAt[b] + c.cfg.Settle; c.now < at && !c.hasBug(noSettle) {
				c.later(at)
				continue
			}
			all.Add(b)
		}
	}
	return all
}

// steer requests the kernel's sets that follow from assignment, grants, guards and
// hand-over. One request runs at a time. Until its read-back, the old and the new
// buckets all count as open (H4).
func (c *Core) steer() {
	if c.kernel.applying {
		return
	}
	var release partition.Set
	if !c.kernel.closeAll { // else nothing lingers
		release = c.releases().Intersect(c.kernel.open).Minus(c.kernel.toClose)
	}
	gained := c.gains()
	open := c.kernel.open.Minus(release).Minus(c.kernel.toClose).Union(gained)
	for b := range release.All() {
		c.handover.lingerAt[b] = c.now
		c.stats.Handovers++
		c.report.closeWhy = whyTaken
	}
	if !c.hasBug(noLinger) {
		c.handover.lingering = c.handover.lingering.Union(release)
	}
	rest := open.Union(c.handover.lingering).Union(c.handover.taking)
	if c.kernel.closeAll {
		open, rest = partition.Set{}, partition.Set{}
	}
	if open == c.kernel.readBack && rest == c.kernel.rest && !c.kernel.unknown {
		c.kernel.toClose = c.kernel.toClose.Intersect(c.kernel.open)
		c.closed()
		return
	}
	c.kernel.applying, c.kernel.asked, c.kernel.askedRest = true, open, rest
	c.do(Action{Kind: Apply, Open: open, Rest: rest, Gained: gained})
	if c.hasBug(releaseBeforeCommit) {
		c.setHeld(open, c.kernel.rest)
		return
	}
	c.setHeld(c.kernel.open.Union(open), c.kernel.rest)
}

// confirm renews the lease for the newest heartbeat whose grants cover all buckets
// that may be open (H3).
func (c *Core) confirm() {
	if !c.holds() || c.kernel.unknown || c.kernel.closeAll {
		return
	}
	for s := range c.recent {
		if s.n <= c.lease.confirmed || s.n < c.lease.minConfirm {
			return
		}
		if !c.decidable(s) {
			continue
		}
		v := c.granted(s)
		if !v.heard || !v.keep.Union(v.gain).Contains(c.kernel.open) || !c.covers(s, &v) {
			continue
		}
		c.lease.confirmed, c.lease.confirmAt, c.lease.length = s.n, s.at, s.lease
		c.stats.Confirms++
		c.do(Action{Kind: Confirm, N: s.n, Lease: s.lease})
		return
	}
}

// wants returns the buckets to claim besides the open ones. It omits buckets that a
// peer has open or was promised: an early claim could take them from their holder.
func (c *Core) wants() partition.Set {
	if !c.state.active() || c.kernel.closeAll || c.kernel.unknown {
		return partition.Set{}
	}
	want := c.plan.mine.Union(c.handover.taking).Union(c.leader.doubted)
	want = want.Minus(c.kernel.open).Minus(c.kernel.toClose).Minus(c.claims.yielding)
	if want.Empty() || !c.hasQuorum() || c.health.cut.on && !c.majority() {
		return partition.Set{} // a hopeless claim would only block others
	}
	for _, p := range c.peers {
		if c.present(p) && (p.hb.State == Ready || !c.hasBug(ineligibleIsFree)) {
			want = want.Minus(p.hb.Open)
			// Leave the peer the buckets whose connections it has fetched.
			if soon := p.hb.Want.Intersect(p.hb.Rest); !soon.Empty() {
				if p.id > c.id {
					soon = soon.Minus(c.ready())
				}
				want = want.Minus(soon)
			}
		}
	}
	for b := range want.All() {
		if !c.freeFor(b, c.id, c.cfg.Incarnation) {
			want.Remove(b)
		}
	}
	return want
}

// yield withdraws claims with split votes until the next tick, at random (H5).
// Otherwise two directors with some votes each would block each other for ever.
func (c *Core) yield() {
	c.claims.yielding = partition.Set{}
	s := &c.lease.sent[c.lease.n%ringSize]
	if !c.majority() || !s.refused || c.hasBug(neverYields) || c.cfg.Incarnation>>(c.lease.n%64)&1 == 0 {
		return
	}
	var granted, refused partition.Set
	for i := range s.acks {
		granted, refused = granted.Union(s.acks[i].granted), refused.Union(s.acks[i].refused)
	}
	for b := range s.want.Intersect(granted).Intersect(refused).All() {
		if s.n-c.claims.omitted[b] > maxExtra {
			c.claims.yielding.Add(b)
		}
	}
	c.claims.yielded = c.claims.yielded.Union(c.claims.yielding)
}

// compose fills hb with the next heartbeat.
func (c *Core) compose(hb *Heartbeat) {
	heard := hb.Heard[:0]
	*hb = Heartbeat{
		Header: c.head(), N: c.lease.n + 1, Lease: c.saidLease(), Shape: c.cfg.Shape, Host: c.cfg.Host, State: c.state, Flags: c.flags(),
		Since:  Epoch{Term: c.plan.since.Term, Counter: c.plan.since.Counter},
		Weight: c.cfg.Weight, Reach: c.health.reach, Freeze: c.operator.freeze, Pin: c.operator.pin, Change: c.change(),
		Words: c.words, Open: c.kernel.open, Want: c.wants(), Rest: c.ready(), Name: c.cfg.Node, Voters: c.cfg.Voters,
	}
	hb.Epoch, hb.Hash = c.epoch()
	for _, p := range c.peers {
		if p.lease > c.cfg.Lease && !c.hasBug(forgetsLongLeases) {
			hb.Longer = max(hb.Longer, uint8(min(255, (p.lease+leaseUnit-1)/leaseUnit)))
		}
	}
	if c.plan.current != nil {
		hb.Seats = uint8(len(c.plan.current.Seats))
	}
	if c.lapsed() {
		hb.Open = partition.Set{}
	}
	switch {
	case c.kernel.unknown:
		hb.Rest = partition.Set{} // rest is a promise to serve, and needs a read-back
	case c.kernel.applying:
		hb.Rest = hb.Rest.Intersect(c.kernel.askedRest)
	}
	if hb.Flags&FlagLeave != 0 {
		hb.State = Left
	}
	for _, p := range c.peers {
		// A peer that left stays listed while others must wait for the nodes on its list
		// (H6).
		if (p.heard || !c.majority() && c.parting(p)) && c.proven(p) && len(heard) < MaxNodes-1 {
			heard = append(heard, Echo{p.id, p.inc, p.hb.N})
		}
	}
	hb.Heard = heard
	hb.fit()
}

func (c *Core) flags() uint16 {
	var f uint16
	set := func(on bool, flag uint16) {
		if on {
			f |= flag
		}
	}
	set(c.operator.leaving, FlagGoing)
	set(c.operator.leaving && c.kernel.closeAll && c.knownClosed(), FlagLeave)
	set(c.cfg.Witness, FlagWitness)
	set(c.cfg.Witness || c.cfg.Base != 0, FlagChange)
	set(c.cfg.Adaptive, FlagAdaptive)
	set(c.paused(), FlagPaused)
	set(c.operator.pin.Serial != 0, FlagPin)
	set(c.probation.aside > 0, FlagAside)
	set(c.health.degraded.on, FlagDegraded)
	set(c.health.impaired.on || c.health.outvoted.on, FlagIneligible)
	set(c.health.cut.on || c.health.outvoted.on, FlagCut)
	set(c.cfg.Frames && c.now-c.health.frameAt <= 3*c.cfg.Interval && c.health.frameAt > c.started, FlagFrames)
	return f
}

// changed reports whether the next heartbeat would say something new.
func (c *Core) changed() bool {
	a, b := &c.out.draft, &c.out.last
	if b.N == 0 || c.division.askAgain {
		return true
	}
	c.compose(a)
	const urgent = FlagLeave | FlagAside | FlagGoing | FlagDegraded | FlagIneligible | FlagCut
	if a.Open != b.Open || a.Want != b.Want || a.Rest != b.Rest || a.State != b.State || (a.Flags^b.Flags)&urgent != 0 ||
		a.Epoch != b.Epoch || a.Freeze != b.Freeze || a.Pin != b.Pin || a.Change != b.Change || len(a.Heard) != len(b.Heard) {
		return true
	}
	for i := range a.Heard {
		if a.Heard[i].Node != b.Heard[i].Node || a.Heard[i].Inc != b.Heard[i].Inc {
			return true
		}
	}
	return false
}

// heartbeat arms and sends the next heartbeat (H2), and votes for its claims.
func (c *Core) heartbeat() {
	hb := &c.out.heartbeats[(c.lease.n+1)%scratch]
	c.compose(hb)
	c.lease.n, c.claims.retryAt, c.division.askAgain = hb.N, 0, false
	own, consent := hb.Open, NoAnswer
	if c.kernel.closeAll {
		// Others may own the closing buckets by now. A new promise to this node would
		// block their claims.
		c.free(c.id, c.cfg.Incarnation, c.cfg.Host, hb.Claims())
	} else if !c.cfg.Witness {
		own, consent = c.promise(hb, hb.Claims())
	}
	if lost := hb.Open.Minus(own); !lost.Empty() && !c.silent() {
		c.stats.LostGrants += uint64(lost.Len())
		c.giveUp(lost, whyPromised)
	}
	hb.Want = hb.Want.Intersect(own)
	c.claims.yielded = c.claims.yielded.Intersect(hb.Want.Union(c.claims.yielding))
	if c.silent() && !c.majority() {
		hb.Want = partition.Set{}
	}
	for b := range c.cfg.Buckets {
		if !hb.Open.Has(b) && !hb.Want.Has(b) {
			c.claims.omitted[b] = hb.N
		}
	}
	s := &c.lease.sent[hb.N%ringSize]
	*s = sentHB{
		n: hb.N, at: c.now, listened: c.listened(), own: !c.silent() && !c.kernel.closeAll,
		lease: c.pace.lease, open: hb.Open, want: hb.Want, acks: s.acks[:0],
		shapes: hb.shapes(), asks: hb.asks(), consent: consent,
	}
	heard := append(c.out.last.Heard[:0], hb.Heard...)
	c.out.last = *hb
	c.out.last.Heard = heard
	if hb.Flags&FlagLeave != 0 {
		c.operator.farewells++
	}
	if !c.speaks() {
		return
	}
	c.countAside()
	c.do(Action{Kind: Arm, N: hb.N, Lease: s.lease})
	c.send(0, hb)
	c.askPingNodes(hb.N)
	if v := c.granted(s); v.heard && (c.holds() || !s.want.Empty() || s.asks != 0) {
		c.later(c.now) // nobody need answer
	}
}

// speaks reports whether heartbeats are sent. While others serve, a newcomer is silent
// until it may vote (V3) and has passed probation (H7). Peers would otherwise wait for
// its vote, and a move would leave a gap. A node is silent, too, while another machine
// has its name.
func (c *Core) speaks() bool {
	if c.displaced() {
		return false
	}
	if c.join.spokeAt == 0 {
		if c.now-c.started <= 2*c.cfg.Interval || c.silent() && (c.served() || c.firstOwnerClaims()) || c.inTheWay() {
			return false
		}
		c.join.spokeAt = c.now
	}
	return true
}

// retries reports whether refused claims are due again. They are not if a majority has
// granted them meanwhile.
func (c *Core) retries() bool {
	if c.claims.retryAt == 0 || c.now < c.claims.retryAt {
		return false
	}
	if s := &c.lease.sent[c.lease.n%ringSize]; c.majority() && c.granted(s).gain == s.want {
		c.claims.retryAt = 0
	}
	return c.claims.retryAt != 0
}

// ackFrom acts on a voter's answer (H3), and reports whether it was new.
func (c *Core) ackFrom(a *Ack) bool {
	if a.To != c.id || a.ToInc != c.cfg.Incarnation {
		return false
	}
	s := &c.lease.sent[a.N%ringSize]
	if s.n != a.N || a.N == 0 || s.answered(a.From) || len(s.acks) >= maxPeers {
		c.stats.StaleAcks++
		return false
	}
	c.stats.Acks++
	if p := c.peer(a.From); p != nil {
		c.proves(p, a.Inc)
		if p.lease > c.cfg.Lease {
			p.listened.ack = max(p.listened.ack, s.listened)
		}
	}
	s.acks = append(s.acks, vote{a.From, a.Granted, a.Refused, a.Consent})
	c.timeAnswer(s)
	if a.Consent == Objects && a.N == c.lease.n && a.N <= c.division.askedFrom+1 {
		c.division.askAgain = true // the request may have overtaken a third director's heartbeat
	}
	s.refused = s.refused || !a.Refused.Empty()
	if c.claims.retryAt == 0 {
		for b := range a.Refused.Intersect(c.out.last.Want).Minus(c.claims.yielded).All() {
			// The claim may have overtaken the release on the way to this voter (S3).
			// That does not explain repeated refusals.
			if a.N-c.claims.omitted[b] <= maxExtra || c.hasBug(repeatsRefused) {
				c.claims.retryAt = c.now + c.cfg.Settle/2
				break
			}
		}
	}
	if p := c.peer(a.From); p != nil {
		c.wantEpoch(p, a.Epoch)
	}
	return true
}
