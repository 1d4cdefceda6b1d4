package membership

import (
	"time"

	"saru/partition"
)

// A promise reserves a bucket for one holder, until a deadline.
type promise struct {
	holder NodeID
	inc    uint64
	host   uint64
	until  time.Duration
}

// voterState has this node's promises.
type voterState struct {
	ledger  [MaxBuckets]promise
	pledges []pledge // at most maxPeers
}

func (c *Core) watch(lease time.Duration) time.Duration {
	if c.hasBug(takerDoesNotWait) {
		return 3 * c.cfg.Interval
	}
	return Watch(lease)
}

// ledgerSize is how many buckets may be promised. A witness does not know the share's
// number of buckets.
func (c *Core) ledgerSize() int {
	if c.cfg.Witness {
		return MaxBuckets
	}
	return c.cfg.Buckets
}

// freeFor reports whether b may be promised to the incarnation inc of id.
func (c *Core) freeFor(b int, id NodeID, inc uint64) bool {
	p := &c.voter.ledger[b]
	return p.holder == 0 || c.now > p.until || p.holder == id && p.inc == inc
}

// promise records the claims of one incarnation's newest heartbeat (V1). It frees the
// buckets that are no longer claimed, and grants the claimed ones that are free. It
// grants none if the sender's divisions do not fit (R5).
func (c *Core) promise(hb *Heartbeat, claims partition.Set) (granted partition.Set, answer Consent) {
	c.free(hb.From, hb.Inc, hb.Host, claims)
	fits, answer := c.pledge(hb, !claims.Empty())
	if !fits {
		return granted, answer
	}
	until := c.now + c.watch(hb.Lease)
	if s := c.echo(hb); s != nil && c.hasBug(watchFromSending) {
		until = s.at + hb.Lease
	}
	for b := range claims.All() {
		if b < c.ledgerSize() && c.freeFor(b, hb.From, hb.Inc) {
			c.voter.ledger[b] = promise{hb.From, hb.Inc, hb.Host, until}
			granted.Add(b)
		}
	}
	return granted, answer
}

// free ends the promises to id that its incarnation inc does not claim. Promises to
// another run end only if it had the same host, whose table the new run has closed.
func (c *Core) free(id NodeID, inc, host uint64, claims partition.Set) {
	for b := range c.ledgerSize() {
		p := &c.voter.ledger[b]
		if p.holder == id && (p.inc == inc && !claims.Has(b) || p.inc != inc && p.host == host) {
			*p = promise{}
		}
	}
}

// silent reports whether this voter may still owe promises that it made
// before it was restarted (V3).
func (c *Core) silent() bool {
	return c.now-c.started <= c.maxLw && !c.hasBug(noSilence)
}

// vote answers the newest heartbeat of a peer.
func (c *Core) vote(hb *Heartbeat) {
	if c.displaced() {
		return
	}
	c.out.ackN++
	ack := &c.out.acks[c.out.ackN%scratch]
	*ack = Ack{Header: c.head(), To: hb.From, ToInc: hb.Inc, N: hb.N, Words: hb.Words}
	ack.Epoch, ack.Hash = c.epoch()
	if c.silent() {
		_, ack.Consent = c.promise(hb, hb.Open)
	} else {
		claims := hb.Claims()
		if c.hasBug(ineligibleIsFree) && hb.State != Ready {
			claims = partition.Set{}
		}
		ack.Granted, ack.Consent = c.promise(hb, claims)
		ack.Refused = claims.Minus(ack.Granted).Minus(c.conceded(hb))
		if c.missedSwitch(hb) {
			ack.Refused = ack.Refused.Minus(hb.Open)
		}
		c.stats.Refused += uint64(ack.Refused.Len())
	}
	c.send(hb.From, ack)
}

// quorum is how many voters are a majority.
func (c *Core) quorum() int { return len(c.cfg.Voters)/2 + 1 }

// votes reports whether id is a voter.
func (c *Core) votes(id NodeID) bool {
	for _, v := range c.cfg.Voters {
		if v == id {
			return true
		}
	}
	return false
}

// votersHeard returns how many voters hear this node and are heard, itself
// included.
func (c *Core) votersHeard() int {
	n := 0
	for _, v := range c.cfg.Voters {
		p := c.peer(v)
		if v == c.id || p != nil && p.heard && c.now-p.echoAt <= max(c.cfg.Lease, p.hb.Lease)*5/12 {
			n++
		}
	}
	return n
}

// hasQuorum reports whether this node and a majority hear each other, if it needs one.
func (c *Core) hasQuorum() bool { return !c.majority() || c.votersHeard() >= c.quorum() }
