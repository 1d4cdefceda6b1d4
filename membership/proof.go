package membership

import "time"

// Replays. A restarted node has lost its replay windows, so recorded messages pass as
// authentic. A peer therefore counts only once it has proved that it is alive. Any
// message that names our random incarnation is a proof, and a Probe asks for one.
//
// An unproven peer does not stop a holder from renewing. It does keep a newcomer out,
// as it may be a director behind a one-way link. It is ignored as a replay once it has
// not answered for L_w, while another node or a ping node shows that this node can
// send.

// proofState says whether a peer has proved that it is alive.
type proofState struct {
	inc      uint64        // the incarnation that has
	at       time.Duration // of the last proof
	probedAt time.Duration // of our last Probe
	replayed bool          // only replays of it are heard

	unreadableAt time.Duration // of its last message of an unknown version
}

// proven reports whether p has shown that it is alive.
func (c *Core) proven(p *peer) bool {
	return p.proof.inc != 0 && p.proof.inc == p.hb.Inc || c.hasBug(believesRecordings)
}

// proves notes that p's incarnation inc has named ours.
func (c *Core) proves(p *peer, inc uint64) {
	if p.proof.at = c.now; c.now-p.cloneAt < foreignFor && c.proven(p) && !c.hasBug(twinsTakeTurns) {
		return // two machines of that name answer: the one that was heard first counts
	}
	p.proof.inc = inc
	if inc == p.hb.Inc {
		p.listened.doubt, p.proof.replayed = -1, false
	}
}

// confirmListed marks the peers that the fresh heartbeat hb lists as proven. Such a
// peer may be alive and yet unable to hear us. Its heartbeat must be at least as new
// as the listed one: older ones of the same run may be replays.
func (c *Core) confirmListed(hb *Heartbeat) {
	for _, e := range hb.Heard {
		p := c.peer(e.Node)
		if p != nil && p.heard && !c.proven(p) && p.hb.Inc == e.Inc && p.hb.N >= e.N {
			p.proof.inc, p.listened.doubt, p.proof.replayed = e.Inc, -1, false
		}
	}
}

// dated reports whether hb is provably recent: it echoes one of the newest heartbeats
// of a proven third node. So a peer that hears others, but not us, is no replay.
func (c *Core) dated(hb *Heartbeat) bool {
	for _, e := range hb.Heard {
		if q := c.peer(e.Node); q != nil && q.hb.Inc == e.Inc && e.N+2 >= q.hb.N && c.proven(q) {
			return true
		}
	}
	return false
}

// livesOn reports whether p is heard and proven in another run than inc. A message of
// inc may then be a replay, and must not make p foreign. livesOn probes p to find out.
func (c *Core) livesOn(p *peer, inc uint64) bool {
	if !p.heard || !c.proven(p) || inc == p.hb.Inc {
		return false
	}
	c.probe(p)
	return true
}

// doubt notes when an unproven peer was first heard, and probes it.
func (c *Core) doubt(p *peer) {
	if c.proven(p) {
		p.listened.doubt, p.proof.replayed = -1, false
		return
	}
	if p.listened.doubt < 0 {
		p.listened.doubt = c.listened()
	}
	c.probe(p)
}

func (c *Core) probe(p *peer) {
	if c.now-p.proof.probedAt >= c.cfg.Interval/2 {
		p.proof.probedAt = c.now
		c.send(p.id, &Probe{c.head(), p.id})
	}
}

// replayed reports whether only replays of p are heard. The verdict stands until p
// proves itself.
func (c *Core) replayed(p *peer) bool {
	p.proof.replayed = p.proof.replayed || c.unanswering(p) && c.othersHearUs(p) && c.listened()-p.listened.unsure > c.maxLw
	return p.proof.replayed
}

// unanswering reports whether p has had the time to prove itself, and did not. That
// cannot be judged while its heartbeats are unreadable. p.mismatch does not show that:
// a replay from before an upgrade clears it.
func (c *Core) unanswering(p *peer) bool {
	return !c.proven(p) && c.now-p.proof.unreadableAt >= foreignFor &&
		p.listened.doubt >= 0 && c.listened()-p.listened.doubt > c.maxLw
}

// maybeReplayed reports whether some peer is either a replay or out of our reach.
func (c *Core) maybeReplayed() bool {
	for _, p := range c.peers {
		if p.heard && c.unanswering(p) && !c.replayed(p) {
			return true
		}
	}
	return false
}

// probeAll probes the unproven peers at each tick. A node that sends no heartbeats yet
// probes all peers, to learn whether it can send.
func (c *Core) probeAll() {
	c.out.proofs = 0
	for _, p := range c.peers {
		recent := p.heard || p.foreign() && c.now-p.lastRx < foreignFor
		if recent && (c.join.spokeAt == 0 || !c.proven(p)) {
			c.probe(p)
		}
	}
}

// prove answers a Probe.
func (c *Core) prove(m *Probe) {
	if m.To == c.id && m.Inc != c.cfg.Incarnation && c.out.proofs < maxPeers {
		c.out.proofs++
		c.send(m.From, &Proof{c.head(), m.From, m.Inc})
	}
}

// proofFrom acts on the answer to a Probe.
func (c *Core) proofFrom(m *Proof) {
	if p := c.peer(m.From); p != nil && m.To == c.id && m.ToInc == c.cfg.Incarnation {
		c.proves(p, m.Inc)
	}
}

// A namesake is another machine that uses this node's name.
type namesake struct {
	inc    uint64 // of its newest heartbeat
	alive  uint64 // the incarnation that has proved itself
	first  time.Duration
	probed time.Duration
}

// namesakeLives reports whether the namesake's incarnation inc has proved itself. If
// not, it sends a Probe.
func (c *Core) namesakeLives(inc uint64) bool {
	k := &c.namesake
	if k.alive == inc || c.hasBug(believesRecordings) {
		return true
	}
	if k.inc == 0 {
		k.first = c.listened()
	}
	k.inc = inc
	if c.now-k.probed >= c.cfg.Interval/2 {
		k.probed = c.now
		c.send(c.id, &Probe{c.head(), c.id})
	}
	return false
}

// namesakeReplayed reports whether only replays of the namesake are heard.
func (c *Core) namesakeReplayed() bool {
	return c.namesake.inc != 0 && c.listened()-c.namesake.first > c.maxLw && c.othersHearUs(nil)
}
