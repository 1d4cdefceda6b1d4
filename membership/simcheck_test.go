package membership

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"saru/partition"
)

// checkBarrier checks that n takes a bucket only with the connections of its last
// holder, if that one still serves them.
func (w *world) checkBarrier(n *simNode, taken partition.Set) {
	if !w.f.steady {
		return
	}
	for b := range taken.All() {
		last := n
		for _, o := range w.nodes {
			o.kernel.account(w.now)
			if o.kernel.last[b] > last.kernel.last[b] {
				last = o
			}
		}
		served := last.kernel.serves(w.now)
		if last != n && served.Has(b) && w.now-n.caught[last.i] > time.Second {
			w.fail("%s serves %d beside %s without its connections", n.name, b, last.name)
		}
	}
}

// checkLinger sees that handshakes which began at the giver can end there.
func (w *world) checkLinger(n *simNode, gone partition.Set) {
	if !w.f.steady {
		return
	}
	for b := range gone.All() {
		if since := w.now - n.kernel.last[b]; since < DefaultLinger*98/100 {
			w.fail("%s serves no established flows of %d, %v after it took new ones", n.name, b, since)
		}
	}
}

// excused reports whether a and b may both begin to accept a bucket now: if the LAN is
// split between them, or one of them hears nothing, and clients neither.
func (w *world) excused(a, b *simNode) bool {
	if w.thawed(a, b) || w.twoVotes() {
		return true
	}
	if !w.split() {
		return false
	}
	switch there, back := w.connected(a.i, b.i, w.lease), w.connected(b.i, a.i, w.lease); {
	case there && back:
		return false
	case there:
		return w.deafBeside(a, b)
	case back:
		return w.deafBeside(b, a)
	}
	return true
}

// deafBeside reports whether b, which hears a and is not heard by it, may accept beside a,
// because it can know that this is a's fault, or cannot know that a is there:
//   - Nothing comes to a at all, or from none of several others: no clients' frames either,
//     so nothing is accepted twice.
//   - b and somebody else hear each other, and a hears neither of them, or this would be no
//     split. Each side does what it would if nothing led from one to the other.
//   - b reaches ping nodes and a does not.
//   - b has missed a heartbeat of a, too, since a heard b last: it took a
//     for dead, and renewed its lease alone.
//   - a takes part only since it last heard b, after a start or a stall: the two are alone,
//     and until b hears from a it cannot know ("Known limits" in docs/protocol.md).
//   - a has never answered b since both started, since it heard nothing of it, or did not
//     run meanwhile: so b cannot tell it from a recording ("Known limits" in
//     docs/protocol.md).
func (w *world) deafBeside(a, b *simNode) bool {
	deaf := len(w.nodes) > 2
	for _, o := range w.nodes {
		deaf = deaf && (o == a || w.cut[0][o.i][a.i] && w.cut[1][o.i][a.i])
	}
	if p := b.core.peer(a.id()); a.deaf || deaf || p == nil || !b.core.isVerified(p) {
		return true
	}
	if e := w.arrived[a.i][b.i]; w.now-e.last > w.interval*5/4 || e.missed > w.arrived[b.i][a.i].last || w.now-w.arrived[b.i][a.i].last > a.local()-a.core.probation.readyAt {
		return true
	}
	for _, o := range w.nodes {
		if o != a && o != b && w.hears(o.i, b.i, 0) && w.hears(b.i, o.i, 0) {
			return true
		}
	}
	return w.f.pings && b.answers > 0 && w.now-a.pingless < w.lease
}

// lasts reports whether an excused overlap of a and b may continue. Only direct
// contact settles a conflict; a path through other nodes does not.
func (w *world) lasts(a, b *simNode) bool {
	return w.thawed(a, b) || w.twoVotes() || w.split() && !(w.hears(b.i, a.i, w.lease) && w.hears(a.i, b.i, w.lease))
}

// twoVotes reports whether two machines use one voter's name and do not hear each other:
// then two majorities need not share a voter ("Known limits" in docs/protocol.md).
func (w *world) twoVotes() bool {
	if !w.f.clone || !w.f.majority {
		return false
	}
	a, b := w.nodes[0].i, 1
	for w.nodes[b].name != w.nodes[a].name {
		b++
	}
	return !(w.hears(a, b, w.lease) && w.hears(b, a, w.lease))
}

func (w *world) thawed(a, b *simNode) bool {
	return w.now <= a.kernel.thawed || w.now <= b.kernel.thawed
}

// split reports whether this world's nodes may be split without a quorum.
func (w *world) split() bool { return w.f.cuts && !w.f.majority }

// splitFrom returns the holders of some buckets beside which a split excuses n now. The split
// may heal while n writes these buckets, and a write cannot be recalled.
func (w *world) splitFrom(n *simNode, buckets partition.Set) (holders []*simNode) {
	for _, o := range w.nodes {
		if both := buckets.Intersect(o.kernel.accepts(w.now)); o != n && w.split() && !both.Empty() && w.excused(n, o) {
			holders = append(holders, o)
		}
	}
	return holders
}

// check is called after every change of n's kernel, which accepted was before. n could not
// know of the nodes unheard when it asked for the change.
func (w *world) check(n *simNode, was partition.Set, unheard ...*simNode) {
	w.checkFlows(n)
	fresh := n.kernel.accepts(w.now).Minus(was)
	if fresh.Empty() {
		return
	}
	w.took(n, fresh)
	for _, o := range w.nodes {
		if o == n {
			continue
		}
		k := &o.kernel
		k.account(w.now)
		both := fresh.Intersect(k.accepts(w.now))
		for b := range fresh.All() {
			if k.last[b] > w.now-w.f.skew {
				both.Add(b)
			}
		}
		switch {
		case both.Empty():
		case w.excused(n, o), slices.Contains(unheard, o):
			w.exempt++
		default:
			w.fail("%s and %s both accept %s", n.name, o.name, both)
		}
	}
}

// watch looks at everything from time to time: that an excuse ends when its
// reason does, and in a steady world, that everything is served.
func (w *world) watch() {
	for i, a := range w.nodes {
		for _, b := range w.nodes[:i] {
			both := a.kernel.accepts(w.now).Intersect(b.kernel.accepts(w.now))
			w.checkShown(a, b, !both.Empty())
			since := &w.overlap[i][b.i]
			switch {
			case both.Empty() || w.severed(i, b.i) || !(w.hears(i, b.i, 0) && w.hears(b.i, i, 0)):
				*since = 0
			case *since == 0:
				*since = w.now
			default:
				w.worst = max(w.worst, w.now-*since)
			}
			if !both.Empty() && !w.lasts(a, b) {
				w.fail("%s and %s still both accept %s", a.name, b.name, both)
			}
		}
	}
	if w.f.steady || w.judged {
		w.watchService()
	}
	if w.f.services {
		w.watchFlows()
	}
	if w.f.single {
		w.checkOwner()
	}
	if w.f.busy != nil {
		w.look()
	}
	every := max(4*time.Millisecond, w.lease/75)
	if w.f.steady {
		every = 2 * time.Millisecond
	}
	w.after(every, w.watch)
}

// alive checks that every bucket has an acceptor, or had one so lately that a
// planned move may be under way.
func (w *world) alive() {
	var all partition.Set
	for _, n := range w.nodes {
		n.kernel.account(w.now)
		for b := range w.buckets {
			if n.kernel.last[b] >= w.now-gapBound {
				all.Add(b)
			}
		}
	}
	if all != w.all {
		w.fail("nobody accepts %s", w.all.Minus(all))
	}
}

// latest returns the last lines of the trace.
func (w *world) latest(lines int) string {
	return strings.Join(w.trace[max(0, len(w.trace)-lines):], "\n")
}

func (w *world) dump() string {
	var b strings.Builder
	fmt.Fprintln(&b, w.latest(40))
	for _, n := range w.nodes {
		c := n.core
		if c == nil {
			continue
		}
		e, _ := c.currentEpoch()
		fmt.Fprintf(&b, "%s up %v %v (%s) master %s epoch %v kernel open %s rest %s lease %v; core open %s sure %s rest %s mine %s want %s taking %s lingering %s closeReq %s closeAll %v unsure %v applying %v confirmed %d of %d frozen %v\n",
			n.name, n.up, c.state, c.stateReason(), c.Master(), e, n.kernel.open, n.kernel.rest, n.kernel.lease > w.now,
			c.kernel.open, c.kernel.readBackOpen, c.kernel.established, c.assignment.owned, c.wantedBuckets(), c.handover.taking, c.handover.lingering, c.kernel.toClose, c.kernel.closeAll, c.kernel.readBackFailed, c.kernel.applyPending, c.lease.lastConfirmed, c.lease.lastSent, c.Frozen())
		fmt.Fprintf(&b, "   shape %d %+v\n", c.cfg.Shape, c.division)
		fmt.Fprintf(&b, "   able %v deaf %v cut to %v pings %d\n", n.able(), n.deaf, w.cut[0][n.i][:len(w.nodes)], n.pinged())
		for _, p := range c.peers {
			fmt.Fprintf(&b, "   %s inc %x heard %v missed %d deaf %v epoch %v state %v open %s rest %s lists %d proven %v ghost %v\n", p.hb.Name, p.inc, p.heard, p.missedTicks, c.isDeaf(p), p.hb.Epoch, p.hb.State, p.hb.Open, p.hb.Rest, len(p.hb.Heard), c.isVerified(p), p.proof.onlyReplays)
		}
		fmt.Fprintf(&b, "   %+v\n", c.stats)
	}
	return b.String()
}
