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
	if !w.faults.plannedOnly {
		return
	}
	for b := range taken.All() {
		last := n
		for _, o := range w.nodes {
			o.kernel.updateAdmitTimes(w.now)
			if o.kernel.lastAdmittedAt[b] > last.kernel.lastAdmittedAt[b] {
				last = o
			}
		}
		served := last.kernel.establishedBuckets(w.now)
		if last != n && served.Has(b) && w.now-n.caughtUpAt[last.index] > time.Second {
			w.fail("%s serves %d beside %s without its connections", n.name, b, last.name)
		}
	}
}

// checkLinger checks that a giver lingers for long enough that handshakes which began there
// can end there.
func (w *world) checkLinger(n *simNode, gone partition.Set) {
	if !w.faults.plannedOnly {
		return
	}
	for b := range gone.All() {
		if since := w.now - n.kernel.lastAdmittedAt[b]; since < DefaultLinger*98/100 {
			w.fail("%s serves no established flows of %d, %v after it took new ones", n.name, b, since)
		}
	}
}

// isOverlapExcused reports whether a and b may both begin to admit a bucket now. They may if
// the LAN is split between them, or if one of them receives nothing, not even from clients.
func (w *world) isOverlapExcused(a, b *simNode) bool {
	if w.hasOverdueLease(a, b) || w.cloneHasTwoVotes() || a.isStarved() || b.isStarved() {
		return true
	}
	if w.isTakenForDeaf(a, b) || !w.faults.queues && !w.faults.majority && b.noteTakeover() {
		return true
	}
	if !w.maySplit() {
		return false
	}
	switch there, back := w.isConnected(a.index, b.index, w.lease), w.isConnected(b.index, a.index, w.lease); {
	case there && back:
		return false
	case there:
		return w.isOneWayOverlapExcused(a, b)
	case back:
		return w.isOneWayOverlapExcused(b, a)
	}
	return true
}

// isOneWayOverlapExcused reports whether b, which hears a and is not heard by it, may admit
// the same bucket as a. It may if b can know that a is at fault, or cannot know that a is
// there ("Known limits" in docs/internals/protocol.md):
//   - Nothing reaches a at all, or nothing from any of several other nodes. Then no client's
//     frames do either, so nothing is admitted twice.
//   - b and a third node hear each other, and a hears neither. Each side acts as it would in
//     a full split.
//   - b reaches ping nodes, and a does not.
//   - b has also missed a heartbeat of a since a last heard b. So b took a for dead, and
//     renewed its lease alone.
//   - a became ready, after a start or a stall, only since it last heard b. b cannot know of
//     that until it hears from a.
//   - a has never answered b since both started, so b cannot distinguish a from a replay.
//   - b has renewed its lease without a's ack (H11), and has stalled before it could close.
func (w *world) isOneWayOverlapExcused(a, b *simNode) bool {
	deaf := len(w.nodes) > 2
	for _, o := range w.nodes {
		deaf = deaf && (o == a || w.cut[0][o.index][a.index] && w.cut[1][o.index][a.index])
	}
	if p := b.core.peer(a.id()); a.deaf || deaf || p == nil || !b.core.isVerifiedAlive(p) {
		return true
	}
	if b.core.peer(a.id()).acks.isLeaseUnbacked && w.now < b.stalledUntil+quickWrite {
		return true
	}
	if e := w.arrived[a.index][b.index]; w.now-e.last > w.interval*5/4 || e.missed > w.arrived[b.index][a.index].last || w.now-w.arrived[b.index][a.index].last > a.localTime()-a.core.join.becameReadyAt {
		return true
	}
	for _, o := range w.nodes {
		if o != a && o != b && w.hears(o.index, b.index, 0) && w.hears(b.index, o.index, 0) {
			return true
		}
	}
	return w.faults.pings && b.pingNodes > 0 && w.now-a.lastPinglessAt < w.lease
}

// mayOverlapContinue reports whether an excused overlap of a and b may continue. Only direct
// contact resolves a conflict; a path through other nodes does not.
func (w *world) mayOverlapContinue(a, b *simNode) bool {
	// This comes first, because it remembers a cause that may outlast the others.
	if w.isTakenForDeaf(a, b) || w.isTakenForDeaf(b, a) || w.now < max(a.olderFramesUntil, b.olderFramesUntil) {
		return true
	}
	if w.hasOverdueLease(a, b) || w.cloneHasTwoVotes() || a.isStarved() || b.isStarved() {
		return true
	}
	return w.maySplit() && !(w.hears(b.index, a.index, w.lease) && w.hears(a.index, b.index, w.lease))
}

// cloneHasTwoVotes reports whether two machines use one voter's name and do not hear each
// other. Two majorities then need not share a voter ("Known limits" in docs/internals/protocol.md).
func (w *world) cloneHasTwoVotes() bool {
	if !w.faults.clone || !w.faults.majority {
		return false
	}
	a, b := w.nodes[0].index, 1
	for w.nodes[b].name != w.nodes[a].name {
		b++
	}
	return !(w.hears(a, b, w.lease) && w.hears(b, a, w.lease))
}

func (w *world) hasOverdueLease(a, b *simNode) bool {
	return w.now <= a.kernel.overdueLeaseEndsAt || w.now <= b.kernel.overdueLeaseEndsAt
}

// maySplit reports whether this world can be split into sides that both serve.
func (w *world) maySplit() bool { return w.faults.cuts && !w.faults.majority }

// holdersAcrossSplit returns the holders of some of the buckets, if a split or a queue now excuses an
// overlap of n with them. The split may heal while n writes these buckets, and a write cannot
// be recalled.
func (w *world) holdersAcrossSplit(n *simNode, buckets partition.Set) (holders []*simNode) {
	for _, o := range w.nodes {
		if both := buckets.Intersect(o.kernel.admittedBuckets(w.now)); o != n && (w.maySplit() || w.faults.queues) && !both.Empty() && w.isOverlapExcused(n, o) {
			holders = append(holders, o)
		}
	}
	return holders
}

// checkNoOverlap is called after every change of n's kernel. before are the buckets that it
// admitted until then. unheard are the nodes that n could not know of when it requested the
// change.
func (w *world) checkNoOverlap(n *simNode, before partition.Set, unheard ...*simNode) {
	w.checkFlows(n)
	fresh := n.kernel.admittedBuckets(w.now).Minus(before)
	if fresh.Empty() {
		return
	}
	w.recordHolder(n, fresh)
	for _, o := range w.nodes {
		if o == n {
			continue
		}
		k := &o.kernel
		k.updateAdmitTimes(w.now)
		both := fresh.Intersect(k.admittedBuckets(w.now))
		for b := range fresh.All() {
			if k.lastAdmittedAt[b] > w.now-w.faults.skew {
				both.Add(b)
			}
		}
		switch {
		case both.Empty():
		case w.isOverlapExcused(n, o), n.resumesOverlap(both), slices.Contains(unheard, o):
			w.excusedOverlaps++
			if w.faults.queues {
				// Neither can resolve the conflict before it has heard the other's answer.
				o.olderFramesUntil = max(o.olderFramesUntil, w.now+queuedRoundTrip(n, o))
			}
		default:
			w.fail("%s and %s both accept %s", n.name, o.name, both)
		}
		if w.now < o.olderFramesUntil {
			o.takenBuckets = o.takenBuckets.Union(fresh.Intersect(k.open))
		}
	}
}

// monitor checks the world every few milliseconds. An excused overlap must end when its cause
// does, and the buckets must be served.
func (w *world) monitor() {
	for i, a := range w.nodes {
		for _, b := range w.nodes[:i] {
			both := a.kernel.admittedBuckets(w.now).Intersect(b.kernel.admittedBuckets(w.now))
			w.checkOverlapReported(a, b, !both.Empty())
			since := &w.heardOverlapSince[i][b.index]
			switch {
			case both.Empty() || w.isCut(i, b.index) || !(w.hears(i, b.index, 0) && w.hears(b.index, i, 0)):
				*since = 0
			case *since == 0:
				*since = w.now
			default:
				w.longestOverlap = max(w.longestOverlap, w.now-*since)
			}
			if !both.Empty() && !w.mayOverlapContinue(a, b) {
				w.fail("%s and %s still both accept %s", a.name, b.name, both)
			}
		}
	}
	if w.faults.plannedOnly || w.boundsGaps {
		w.checkGaps()
	}
	if w.faults.changingServices {
		w.monitorFlows()
	}
	if w.faults.single {
		w.checkOwner()
	}
	if w.faults.load != nil {
		w.sampleOpenBuckets()
	}
	every := max(4*time.Millisecond, w.lease/75)
	if w.faults.plannedOnly {
		every = 2 * time.Millisecond
	}
	w.after(every, w.monitor)
}

// checkAllServed checks that every bucket is admitted somewhere, or was so recently that a
// planned move may be under way.
func (w *world) checkAllServed() {
	var all partition.Set
	for _, n := range w.nodes {
		n.kernel.updateAdmitTimes(w.now)
		for b := range w.buckets {
			if n.kernel.lastAdmittedAt[b] >= w.now-gapBound {
				all.Add(b)
			}
		}
	}
	if all != w.allBuckets {
		w.fail("nobody accepts %s", w.allBuckets.Minus(all))
	}
}

// traceTail returns the last lines of the trace.
func (w *world) traceTail(lines int) string {
	return strings.Join(w.trace[max(0, len(w.trace)-lines):], "\n")
}

func (w *world) dump() string {
	var b strings.Builder
	fmt.Fprintln(&b, w.traceTail(40))
	for _, n := range w.nodes {
		c := n.core
		if c == nil {
			continue
		}
		e, _ := c.currentEpoch()
		fmt.Fprintf(&b, "%s up %v %v (%s) master %s epoch %v kernel open %s rest %s lease %v; core open %s read back %s established %s owned %s want %s taking %s lingering %s toClose %s closeAll %v read-back failed %v applying %v confirmed %d of %d frozen %v\n",
			n.name, n.up, c.state, c.Why(), c.Master(), e, n.kernel.open, n.kernel.established, n.kernel.leaseEndsAt > w.now,
			c.holder.Open(), c.holder.ReadBack().Open, c.holder.ReadBack().Established, c.assignment.ownedBuckets, c.wantedBuckets(), c.handover.incomingBuckets, c.handover.lingeringBuckets, c.holder.Closing(), c.holder.IsClosingAll(), c.holder.IsUnknown(), c.holder.IsApplying(), c.holder.Lease().Seq, c.holder.LastSeq(), c.Frozen())
		fmt.Fprintf(&b, "   shape %d %+v\n", c.cfg.Shape, c.division)
		fmt.Fprintf(&b, "   able %v deaf %v cut to %v pings %d\n", n.canServe(), n.deaf, w.cut[0][n.index][:len(w.nodes)], n.pingReplies())
		for _, p := range c.peers {
			fmt.Fprintf(&b, "   %s inc %x heard %v missed %d deaf %v epoch %v state %v open %s rest %s lists %d verified %v replay %v\n", p.heartbeat.Name, p.incarnation, p.isHeard(), p.missedTicks, c.isDeaf(p), p.heartbeat.Epoch, p.heartbeat.State, p.heartbeat.Open, p.heartbeat.Rest, len(p.heartbeat.Heard), c.isVerifiedAlive(p), p.liveness.onlyReplaysHeard)
		}
		fmt.Fprintf(&b, "   %+v\n", c.stats)
	}
	return b.String()
}
