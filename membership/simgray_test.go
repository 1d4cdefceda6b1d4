package membership

import (
	"slices"
	"time"

	"saru/internal/saru/probe"
)

// Gray failures: the heartbeats pass, and clients get nothing. The directors probe each
// other by package probe, and its verdicts move real buckets, as in the daemon.

const (
	grayLife   = 100 * time.Second      // a director can return to its share twice
	grayStep   = 100 * time.Millisecond // between two looks of a director
	graySettle = 13 * time.Second       // a taker is silent to unknown connections for so long
	grayMemory = 10 * time.Second       // reports may be about a fault that ended so long ago
	grayActs   = 5 * time.Second        // a director that alone fails has no share after that
	trialShare = 2                      // buckets
)

// A grayFault is a director's fault as clients see it.
type grayFault uint8

const (
	noFault       grayFault = iota
	dropsClients            // a firewall, or the virtual address is gone
	noServices              // it resets connections
	offClientLAN            // its own probes are lost, too
	noRealServers           // it reaches none
	grayFaults
)

// A grayWorld adds probes and gray failures to a world.
type grayWorld struct {
	*world
	directors []*grayNode
	lost      [maxSim][maxSim]bool    // probes from one director to another
	reports   map[string]probe.Report // as gossip has spread them
	changed   time.Duration           // when the faults last did
	culprit   *grayNode               // alone fails, and has not given its share away yet
}

type grayNode struct {
	*simNode
	fault    grayFault
	faultyAt time.Duration // when it last had a fault
	watcher  *probe.Watcher
	standing probe.Standing
	share    int           // buckets that its kernel accepts
	emptyAt  time.Duration // when it last had none
	out      bool          // it has lost its share, and has had only trials since
	backAt   time.Duration // when it last got its share back, or 0
}

// gray starts probes and gray failures.
func (w *world) gray() {
	g := &grayWorld{world: w, reports: map[string]probe.Report{}}
	for _, n := range w.nodes {
		g.directors = append(g.directors, &grayNode{simNode: n, watcher: probe.NewWatcher(n.name, 1)})
	}
	w.after(4*time.Second, g.step)
	w.after(graySettle+5*time.Second, func() {
		if w.hard(true); w.chance(0.3) {
			g.failOne()
		} else {
			g.failSome()
		}
	})
}

// failOne makes one director of a healthy cluster fail.
func (g *grayWorld) failOne() {
	g.count()
	g.changed, g.culprit = g.now, g.directors[g.IntN(len(g.directors))]
	g.culprit.fault = dropsClients + grayFault(g.IntN(3))
	g.logf(g.culprit.simNode, "alone has gray fault %d", g.culprit.fault)
	g.after(2*grayActs, g.failSome)
}

// failSome makes another subset of directors and directions fail, again and again.
func (g *grayWorld) failSome() {
	g.count()
	g.changed = g.now
	for _, n := range g.directors {
		if n.fault = noFault; g.chance(0.5) {
			n.fault = grayFault(g.IntN(int(grayFaults)))
		}
		for _, to := range g.directors {
			g.lost[n.i][to.i] = g.chance(0.2)
		}
		g.logf(n.simNode, "has gray fault %d, and loses probes to %v", n.fault, g.lost[n.i][:len(g.directors)])
	}
	g.after(g.between(3*time.Second, 25*time.Second), g.failSome)
}

func (g *grayWorld) step() {
	field := probe.Field{Services: 2, Served: true}
	for _, n := range g.directors {
		g.checkShare(n)
		held := g.now - n.emptyAt
		field.Directors = append(field.Directors, probe.Director{Name: n.name, Reports: true, Open: held > time.Second, Settled: held > graySettle})
	}
	for _, n := range g.directors {
		for _, a := range n.watcher.Next(g.now, field) {
			g.send(n, a)
		}
		g.judge(n)
	}
	g.after(grayStep, g.step)
}

// send takes a probe through another director.
func (g *grayWorld) send(from *grayNode, a probe.Attempt) {
	to := g.directors[slices.IndexFunc(g.directors, func(n *grayNode) bool { return n.name == a.To })]
	outcome, takes := probe.Accepted, time.Millisecond
	switch {
	case g.lost[from.i][to.i], from.fault == offClientLAN, to.fault == offClientLAN, to.fault == dropsClients,
		to.fault == noRealServers && a.Kind == probe.Handshake:
		outcome, takes = probe.Silence, probe.AnswerWithin
	case to.fault == noServices, a.Kind == probe.Touch:
		outcome = probe.Refused
	}
	g.after(takes, func() {
		if to.share == 0 {
			outcome = probe.Void
		}
		from.watcher.Done(g.now, a, outcome)
	})
}

// judge lets n act on all reports, and spreads its own.
func (g *grayWorld) judge(n *grayNode) {
	was := n.standing.Part()
	part := n.standing.Update(g.now, probe.Judge(n.name, g.reports))
	r := n.watcher.Report(g.now)
	if r.Reach, r.Out = probe.HearsOthers, part != probe.Whole; n.fault == offClientLAN {
		r.Reach = probe.HearsNobody
	}
	g.after(g.between(2*grayStep, 3*grayStep), func() { g.reports[n.name] = r })
	if part == was {
		return
	}
	g.logf(n.simNode, "shall have part %d, by %v", part, g.reports)
	weight := 100
	switch part {
	case probe.None:
		weight = 1 // or it would gain buckets while it waits for its turn to give them away (M4)
	case probe.Trial:
		weight = weight*trialShare*(len(g.directors)-1)/g.buckets + 1
	}
	n.does(func(c *Core, now time.Duration) {
		c.SetWeight(now, uint16(weight))
		c.SetDegraded(now, part == probe.None)
	})
}

// checkShare judges by the buckets that n's kernel accepts.
func (g *grayWorld) checkShare(n *grayNode) {
	open := n.kernel.accepts(g.now)
	if n.share = open.Len(); n.share == 0 {
		n.emptyAt = g.now
	}
	if n.fault != noFault {
		n.faultyAt = g.now
	}
	switch {
	case n.share == 0 && !n.out:
		n.out = true
		served := slices.ContainsFunc(g.directors, func(o *grayNode) bool { return o.fault == noFault && o.share > 0 })
		if !served && g.now-n.faultyAt > grayMemory && g.now-g.changed > grayActs {
			g.fail("%s was the last healthy director with a share, and has lost it", n.name)
		}
	case n.out && n.share >= g.buckets/len(g.directors):
		if n.backAt > 0 && g.now-n.backAt < time.Minute-time.Second { // a move takes some time
			g.fail("%s gets its share back twice in %v", n.name, g.now-n.backAt)
		}
		n.out, n.backAt = false, g.now
	}
	if n == g.culprit && n.out {
		g.culprit = nil
	}
	if n == g.culprit && g.now-g.changed > grayActs {
		g.fail("%s alone fails, and has %d buckets after %v", n.name, n.share, grayActs)
	}
}
