package membership

import (
	"slices"
	"time"

	"saru/partition"
)

// A service measures a world's outages and costs.
type service struct {
	judged    bool                      // no gap may be long
	covered   bool                      // all has been served at one time
	disturbed time.Duration             // when the last fault began or ended
	unserved  [MaxBuckets]time.Duration // since when nobody accepts a bucket, or 0
	worstGap  time.Duration

	owner   [MaxBuckets]int8 // each bucket's last acceptor, from 1; 0: none yet
	had     [maxSim]int      // how many each owned when they were last counted
	counted bool             // had is of all buckets
	moved   int              // buckets that changed hands
	fewest  int              // moves that would have led to the same shares

	hardSince time.Duration // since when there have been faults, or 0
	hardFor   time.Duration // for how long there were, before that
	beats     int           // heartbeats sent in trouble
	busiest   int           // by one node in one second
	rushed    int           // assignments made by one node in one second, at most
}

// hard notes that faults begin to happen, or end.
func (w *world) hard(on bool) {
	s := &w.service
	switch {
	case on && s.hardSince == 0:
		s.hardSince = max(w.now, 1)
	case !on && s.hardSince > 0:
		s.hardFor, s.hardSince = s.hardFor+w.now-s.hardSince, 0
	}
}

// orderly reports whether there are only faults that begin and end at once, so that a
// gap has one cause, and a bound.
func (f *faults) orderly() bool {
	return f.drop+f.slow == 0 && !f.stalls && !f.slowNft && !f.adversary && !f.freeze && !f.amnesia && f.busy == nil && !f.steady && !f.services
}

// disturb is called when a fault begins or ends.
func (w *world) disturb() { w.disturbed = w.now }

// count adds the fewest moves that lead from the shares as they were counted last to
// the present ones. It is called before each fault, and in the end.
func (w *world) count() {
	s := &w.service
	has, all := [maxSim]int{}, 0
	for _, o := range s.owner[:w.buckets] {
		if o > 0 {
			has[o-1]++
			all++
		}
	}
	for i, n := range has {
		if s.counted {
			s.fewest += max(0, n-s.had[i])
		}
	}
	s.had, s.counted = has, all == w.buckets
}

// took notes that n accepts buckets from now on.
func (s *service) took(n *simNode, buckets partition.Set) {
	for b := range buckets.All() {
		if o := s.owner[b]; o != 0 && int(o) != n.i+1 && s.counted {
			s.moved++
		}
		s.owner[b] = int8(n.i + 1)
	}
}

// beat notes that n sends a heartbeat.
func (n *simNode) beat() {
	many := int(2 * time.Second / n.interval)
	if n.w.f.adaptive {
		many = int(2 * ticksPerShortLease * time.Second / shortLease(n.lease, 0))
	}
	if n.w.now-n.second >= time.Second {
		if n.beats <= many {
			n.calmAt = n.w.now
		}
		n.second, n.beats, n.made = n.w.now, 0, n.core.stats.AssignmentsMade
	}
	n.w.rush(n)
	n.spoke = true
	n.beats++
	if s := &n.w.service; s.hardSince > 0 {
		s.beats++
		s.busiest = max(s.busiest, n.beats)
	}
	// A move that was under way when a fault ended makes some more of them, but not for long.
	if w := n.w; w.judged && n.second > w.disturbed+w.outage() && n.second-n.calmAt >= 3*time.Second && n.beats > many {
		w.fail("%s sends %d heartbeats in a second, and so many for %v", n.name, n.beats, w.now-n.calmAt)
	}
}

// rush counts the assignments that n has made in this second. Each change needs one or
// two; a master that makes one after another is at odds with somebody, or with itself.
func (w *world) rush(n *simNode) {
	made := int(n.core.stats.AssignmentsMade - n.made)
	if w.rushed = max(w.rushed, made); made > epochsBound+len(w.nodes) && !w.f.adversary {
		w.fail("%s makes %d assignments in a second", n.name, made)
	}
}

// epochsBound is how many assignments one master may make in a second, besides one for
// each node that starts. Most worlds have three at most, and of 1,500 one had eight.
const epochsBound = 12

// watchService sees that each bucket has an acceptor. In a steady world a planned
// move may leave a short gap. After a fault the cluster has the time of an outage,
// as long as some director can have the bucket.
func (w *world) watchService() {
	s := &w.service
	var open, rest partition.Set
	for _, n := range w.nodes {
		if !n.hearsNothing() {
			open, rest = open.Union(n.kernel.accepts(w.now)), rest.Union(n.kernel.serves(w.now))
		}
	}
	if !s.covered {
		s.covered = open == w.all
		return
	}
	bound := gapBound
	if w.f.steady {
		if rest != w.all {
			w.fail("established flows of %s are refused by all", w.all.Minus(rest))
		}
	} else if bound = w.outage(); open != w.all && !w.servable() {
		w.disturb()
	}
	for b := range w.buckets {
		switch {
		case open.Has(b):
			s.unserved[b] = 0
		case s.unserved[b] == 0:
			s.unserved[b] = w.now
		default:
			from := s.unserved[b]
			if !w.f.steady {
				from = max(from, s.disturbed)
			}
			gap := w.now - from
			if s.worstGap = max(s.worstGap, gap); gap > bound {
				w.fail("bucket %d is without an acceptor for %v", b, gap)
				return
			}
		}
	}
}

// servable reports whether some director can have any bucket. As long as none can, a
// gap is no failure; after that the cluster has the time of an outage again.
func (w *world) servable() bool {
	for _, n := range w.nodes {
		if n.able() {
			return true
		}
	}
	return false
}

// able reports whether n can have any bucket. Each reason why it cannot is one that
// no protocol could do anything about, or a rule that keeps two from accepting:
//   - it does not run, has been asked to leave, or only votes;
//   - clients do not reach it: it has no carrier, or gets no frames;
//   - it was started, or suspended, so lately that it has to listen first, or since then somebody
//     who shows no key of the cluster's seemed to serve the share;
//   - it has no quorum (H5), or does not hear all whose answers it needs (H6).
func (n *simNode) able() bool {
	w := n.w
	switch {
	case !n.awake() || n.leaving || n.witness || n.unlinked || n.hearsNothing() || !n.getsFrames():
		return false
	case n.starting() || w.now < n.barred && n.core.state == Joining:
		return false
	case len(n.core.cfg.Voters) > 0:
		return n.hasMajority()
	}
	return n.hearsEverybody()
}

// hasMajority reports whether a majority of the voters can grant n something: they and n
// hear each other, and have been up for so long that they owe nobody a promise (V3).
func (n *simNode) hasMajority() bool {
	count := 0
	for _, o := range n.w.nodes {
		if n.core.isVoter(o.id()) && !o.owes() && (o == n || n.linked(o)) {
			count++
		}
	}
	return count >= n.core.majoritySize()
}

// hearsEverybody reports whether n has two-way contact with every director that it or
// its peers hear, so that it can gain buckets (H6).
func (n *simNode) hearsEverybody() bool {
	for _, o := range n.w.nodes {
		if !o.reaches(n) || !o.spoke || n.knowsDeaf(o) {
			continue
		}
		if !n.linked(o) || o.owes() {
			return false
		}
		for _, p := range n.w.nodes {
			if p != n && p.spoke && p.reaches(o) && !n.knowsDeaf(p) && (!n.linked(p) || p.owes()) {
				return false
			}
		}
	}
	return true
}

// hearsNothing reports whether n receives nothing. Its open buckets then serve no
// client.
func (n *simNode) hearsNothing() bool {
	return n.deaf && !slices.ContainsFunc(n.w.nodes, func(o *simNode) bool { return o.reaches(n) })
}

// knowsDeaf reports whether n can know that o hears nothing. o's heartbeats say so,
// and a third director or a ping node shows that n is heard.
func (n *simNode) knowsDeaf(o *simNode) bool {
	if !o.hearsNothing() || !o.reaches(n) {
		return false
	}
	return n.w.f.pings && n.pinged() > 0 || slices.ContainsFunc(n.w.nodes, func(p *simNode) bool { return p.spoke && !p.starting() && n.linked(p) })
}

// starting reports whether n was started, or suspended, so lately that it has to listen first.
func (n *simNode) starting() bool {
	return n.w.now-max(n.born, n.kernel.thawed-n.w.lease) < startBound*n.w.lease/simLease
}

// owes reports whether n may have promised something before it was started.
func (n *simNode) owes() bool { return n.w.now-n.born <= LeaseWait(n.w.lease)*102/100 }

// awake reports whether n runs at all.
func (n *simNode) awake() bool { return n.up && !n.kernel.frozen }

// reaches reports whether heartbeats of n come to o.
func (n *simNode) reaches(o *simNode) bool {
	frames := !n.witness && !o.witness && !n.w.cut[1][n.i][o.i]
	return n != o && n.awake() && o.awake() && (frames || !n.w.cut[0][n.i][o.i])
}

func (n *simNode) linked(o *simNode) bool { return n.reaches(o) && o.reaches(n) }

// getsFrames reports whether frames to the shared MAC come to n, if any do to others.
func (n *simNode) getsFrames() bool {
	others := false
	for _, o := range n.w.nodes {
		for _, to := range n.w.nodes {
			if o == to || !o.up || !to.up || o.witness || to.witness || n.w.cut[1][o.i][to.i] {
				continue
			}
			if to == n {
				return true
			}
			others = true
		}
	}
	return !others
}
