package membership

import (
	"slices"
	"time"

	"saru/internal/saru/fitness/proberules"
)

// This file has gray failures: heartbeats pass, but clients get no answer. The directors probe
// each other with package proberules, whose conclusions move real buckets, as in the daemon.

const (
	// grayDuration is long enough for a director to get its buckets back twice.
	grayDuration = 100 * time.Second
	// grayInterval is the time between two rounds of probing.
	grayInterval = 100 * time.Millisecond
	// graySettleTime is for how long a taker sends no resets for unknown connections.
	graySettleTime = 13 * time.Second
	// grayReportAge is how long after a fault has ended the reports may still show it.
	grayReportAge = 10 * time.Second
	// grayReactionTime is the time within which the only failing director must lose its
	// buckets.
	grayReactionTime = 5 * time.Second
	// trialBuckets is how many buckets a director gets for a trial.
	trialBuckets = 2
)

// A grayFault is a director's fault as clients see it.
type grayFault uint8

const (
	noFault grayFault = iota
	// dropsClients is a firewall, or a missing virtual address.
	dropsClients
	// noServices makes the director reset connections.
	noServices
	// offClientLAN loses the director's own probes too.
	offClientLAN
	// noRealServers means that the director reaches no real server.
	noRealServers
	numGrayFaults
)

// A grayWorld adds probes and gray failures to a world.
type grayWorld struct {
	*world
	directors []*grayNode
	// probesLost[from][to] is set if probes from one director to another are lost.
	probesLost [maxSimNodes][maxSimNodes]bool
	// reports are the directors' reports, as far as gossip has spread them.
	reports map[string]proberules.Report
	// faultsChangedAt is when the faults last changed.
	faultsChangedAt time.Duration
	// culprit is the only failing director, until it has given its share away.
	culprit *grayNode
}

type grayNode struct {
	*simNode
	fault grayFault
	// faultyAt is when the director last had a fault.
	faultyAt time.Duration
	watcher  *proberules.Scheduler
	standing proberules.CircuitBreaker
	// openBuckets is the number of buckets that the director's kernel admits.
	openBuckets int
	// emptyAt is when the director last had no bucket.
	emptyAt time.Duration
	// lostShare is set if the director has lost its buckets, and has had only trials since.
	lostShare bool
	// returnedAt is when the director last got its buckets back, or 0.
	returnedAt time.Duration
}

// startGrayFailures starts probes and gray failures.
func (w *world) startGrayFailures() {
	g := &grayWorld{world: w, reports: map[string]proberules.Report{}}
	for _, n := range w.nodes {
		g.directors = append(g.directors, &grayNode{simNode: n, watcher: proberules.NewScheduler(n.name, 1)})
	}
	w.after(4*time.Second, g.probeRound)
	w.after(graySettleTime+5*time.Second, func() {
		if w.setFaultPeriod(true); w.chance(0.3) {
			g.failOne()
		} else {
			g.failSome()
		}
	})
}

// failOne makes one director of a healthy cluster fail.
func (g *grayWorld) failOne() {
	g.countMinMoves()
	g.faultsChangedAt, g.culprit = g.now, g.directors[g.IntN(len(g.directors))]
	g.culprit.fault = dropsClients + grayFault(g.IntN(3))
	g.logf(g.culprit.simNode, "alone has gray fault %d", g.culprit.fault)
	g.after(2*grayReactionTime, g.failSome)
}

// failSome makes another subset of directors and directions fail, again and again.
func (g *grayWorld) failSome() {
	g.countMinMoves()
	g.faultsChangedAt = g.now
	for _, n := range g.directors {
		if n.fault = noFault; g.chance(0.5) {
			n.fault = grayFault(g.IntN(int(numGrayFaults)))
		}
		for _, to := range g.directors {
			g.probesLost[n.index][to.index] = g.chance(0.2)
		}
		g.logf(n.simNode, "has gray fault %d, and loses probes to %v", n.fault, g.probesLost[n.index][:len(g.directors)])
	}
	g.after(g.randomDuration(3*time.Second, 25*time.Second), g.failSome)
}

func (g *grayWorld) probeRound() {
	field := proberules.Cluster{Services: make([]proberules.Service, 2), ExpectsSYNACK: true}
	for _, n := range g.directors {
		g.checkShare(n)
		held := g.now - n.emptyAt
		field.Directors = append(field.Directors, proberules.Director{Name: n.name, SendsReports: true, HasBuckets: held > time.Second, ResetsUnknownConns: held > graySettleTime})
	}
	for _, n := range g.directors {
		for _, a := range n.watcher.DueProbes(g.now, field) {
			g.sendProbe(n, a)
		}
		g.actOnReports(n)
	}
	g.after(grayInterval, g.probeRound)
}

// sendProbe takes a probe through another director.
func (g *grayWorld) sendProbe(from *grayNode, a proberules.Attempt) {
	to := g.directors[slices.IndexFunc(g.directors, func(n *grayNode) bool { return n.name == a.ToDirector })]
	outcome, takes := proberules.OutcomeAccepted, time.Millisecond
	switch {
	case g.probesLost[from.index][to.index], from.fault == offClientLAN, to.fault == offClientLAN, to.fault == dropsClients,
		to.fault == noRealServers && a.Kind == proberules.SYNProbe:
		outcome, takes = proberules.OutcomeNoReply, proberules.MinReplyTimeout
	case to.fault == noServices, a.Kind == proberules.ACKProbe:
		outcome = proberules.ResetByDirector
	}
	g.after(takes, func() {
		if to.openBuckets == 0 {
			outcome = proberules.OutcomeInconclusive
		}
		from.watcher.RecordOutcome(g.now, a, outcome)
	})
}

// actOnReports lets n act on all reports, and spreads n's own report.
func (g *grayWorld) actOnReports(n *grayNode) {
	was := n.standing.Allowance()
	part := n.standing.Update(g.now, proberules.Assess(n.name, g.reports))
	r := n.watcher.Report(g.now)
	if r.LANReach, r.HasReducedShare = proberules.HearsLANHosts, part != proberules.FullShare; n.fault == offClientLAN {
		r.LANReach = proberules.HearsNoLANHost
	}
	g.after(g.randomDuration(2*grayInterval, 3*grayInterval), func() { g.reports[n.name] = r })
	if part == was {
		return
	}
	g.logf(n.simNode, "shall have part %d, by %v", part, g.reports)
	weight := 100
	switch part {
	case proberules.NoShare:
		// With more weight it would gain buckets while it waits for its turn to give them away
		// (M4).
		weight = 1
	case proberules.TrialShare:
		weight = weight*trialBuckets*(len(g.directors)-1)/g.buckets + 1
	}
	n.call(func(c *Core, now time.Duration) {
		c.SetWeight(now, uint16(weight))
		c.SetDegraded(now, part == proberules.NoShare)
	})
}

// checkShare checks that n loses and regains its buckets when it should.
func (g *grayWorld) checkShare(n *grayNode) {
	open := n.kernel.admittedBuckets(g.now)
	if n.openBuckets = open.Len(); n.openBuckets == 0 {
		n.emptyAt = g.now
	}
	if n.fault != noFault {
		n.faultyAt = g.now
	}
	switch {
	case n.openBuckets == 0 && !n.lostShare:
		n.lostShare = true
		served := slices.ContainsFunc(g.directors, func(o *grayNode) bool { return o.fault == noFault && o.openBuckets > 0 })
		if !served && g.now-n.faultyAt > grayReportAge && g.now-g.faultsChangedAt > grayReactionTime {
			g.fail("%s was the last healthy director with a share, and has lost it", n.name)
		}
	case n.lostShare && n.openBuckets >= g.buckets/len(g.directors):
		if n.returnedAt > 0 && g.now-n.returnedAt < time.Minute-time.Second { // a move takes some time
			g.fail("%s gets its share back twice in %v", n.name, g.now-n.returnedAt)
		}
		n.lostShare, n.returnedAt = false, g.now
	}
	if n == g.culprit && n.lostShare {
		g.culprit = nil
	}
	if n == g.culprit && g.now-g.faultsChangedAt > grayReactionTime {
		g.fail("%s alone fails, and has %d buckets after %v", n.name, n.openBuckets, grayReactionTime)
	}
}
