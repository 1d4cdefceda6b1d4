package proberules

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"testing"
	"time"
)

// A failure is what can be wrong with a simulated director.
type failure uint8

const (
	healthy failure = iota
	// A mute director answers nothing, because of a missing address, a firewall or a switch.
	mute
	withoutServices
	// An isolated director has lost the clients' LAN in both directions.
	isolated
	withoutServers
)

// resetSuppression is how long a director does not reset unknown connections after it took
// buckets.
const resetSuppression = 13 * time.Second

const step = 100 * time.Millisecond

// A world simulates directors that probe each other in virtual time. It gives them buckets as
// package membership would.
type world struct {
	rand  *rand.Rand
	now   time.Duration
	nodes []*simNode

	services int
	// cut has the paths, from one director to another, that lose all packets.
	cut      map[[2]int]bool
	lossRate float64
	// losesOwnPackets means that the directors know their links to be the cause of lossRate.
	losesOwnPackets bool
	// deadServerRate is the fraction of the SYNs that meet a dead real server.
	deadServerRate float64
	// deadServices accept no connection through any director.
	deadServices ServiceSet
	// serversID changes with the real servers in IPVS.
	serversID uint32
	// pinsProbes means that the services' scheduler hashes the source address.
	pinsProbes     bool
	maxReportDelay time.Duration
	// The last oldDirectors nodes run an old version, which sends no reports.
	oldDirectors int
	inFlight     []pendingOutcome
}

type simNode struct {
	name    string
	failure failure
	watcher *Scheduler
	breaker CircuitBreaker
	// openSince is when the director got buckets, or -1 if it has none.
	openSince time.Duration
	// published is the director's report as the others have it.
	published      Report
	delayedReports []delayedReport
	// enteredAt is when the director last entered each allowance.
	enteredAt [4]time.Duration
	returns   []time.Duration
	// hashedToDeadServer means that source hashing sends all this director's probes to a dead
	// real server.
	hashedToDeadServer bool
	// deadServices accept no connection through this director.
	deadServices ServiceSet
	// probesSent counts the director's probes.
	probesSent int
	// dropsACKs means that the director's firewall drops packets of unknown
	// connections.
	dropsACKs bool
	isDrained bool
}

type pendingOutcome struct {
	at      time.Duration
	sender  int
	attempt Attempt
	outcome Outcome
}

type delayedReport struct {
	at time.Duration
	Report
}

func newWorld(seed uint64, n int) *world {
	w := &world{rand: rand.New(rand.NewPCG(seed, 1)), services: 2, cut: map[[2]int]bool{}, maxReportDelay: 300 * time.Millisecond}
	for i := range n {
		name := fmt.Sprintf("d%d", i+1)
		w.nodes = append(w.nodes, &simNode{name: name, watcher: NewScheduler(name, 1)})
	}
	return w
}

func (w *world) sendsReports(i int) bool { return i < len(w.nodes)-w.oldDirectors }

func (w *world) cluster() (f Cluster) {
	f.ExpectsSYNACK = w.services > 0
	f.LosesOwnPackets = w.losesOwnPackets
	for i := range w.services {
		f.Services = append(f.Services, Service{netip.AddrPortFrom(netip.IPv4Unspecified(), uint16(i+1)), w.pinsProbes, w.serversID})
	}
	for i, n := range w.nodes {
		f.Directors = append(f.Directors, Director{Name: n.name, SendsReports: w.sendsReports(i), HasBuckets: n.openSince >= 0 && w.now-n.openSince > time.Second, ResetsUnknownConns: n.openSince >= 0 && w.now-n.openSince > resetSuppression})
	}
	return f
}

// outcome returns the outcome of a probe from one director through another, and its delay.
func (w *world) outcome(from, to int, a Attempt) (Outcome, time.Duration) {
	n := w.nodes[to]
	lost := w.nodes[from].failure == isolated || n.failure == isolated || n.failure == mute || w.cut[[2]int{from, to}] || w.rand.Float64() < w.lossRate
	switch {
	case lost, a.Kind == ACKProbe && (n.dropsACKs || w.now-n.openSince < resetSuppression):
		return OutcomeNoReply, MinReplyTimeout
	case a.Kind == ACKProbe:
		return ResetByDirector, 0
	case w.services == 0:
		return OutcomeAccepted, 0
	case n.failure == withoutServices:
		return ResetByDirector, 0
	case n.failure == withoutServers || (w.deadServices | n.deadServices).Has(a.ServiceIndex) || w.nodes[from].hashedToDeadServer || w.rand.Float64() < w.deadServerRate:
		if w.rand.IntN(2) == 0 {
			return ResetByServer, 0
		}
		return OutcomeNoReply, MinReplyTimeout
	}
	return OutcomeAccepted, 0
}

// run lets time pass, and calls check after each step.
func (w *world) run(d time.Duration, check func()) {
	for end := w.now + d; w.now < end; w.now += step {
		w.assignBuckets()
		w.inFlight = slices.DeleteFunc(w.inFlight, func(s pendingOutcome) bool {
			if s.at > w.now {
				return false
			}
			w.nodes[s.sender].watcher.RecordOutcome(w.now, s.attempt, s.outcome)
			return true
		})
		f := w.cluster()
		for i, n := range w.nodes {
			if !w.sendsReports(i) {
				continue
			}
			for _, a := range n.watcher.DueProbes(w.now, f) {
				to := slices.IndexFunc(w.nodes, func(o *simNode) bool { return o.name == a.ToDirector })
				n.probesSent++
				what, after := w.outcome(i, to, a)
				w.inFlight = append(w.inFlight, pendingOutcome{w.now + after, i, a, what})
			}
			r := n.watcher.Report(w.now)
			r.LANReach, r.HasReducedShare = HearsLANHosts, n.breaker.Allowance() != FullShare
			if n.failure == isolated {
				r.LANReach = HearsNoLANHost
			}
			n.delayedReports = append(n.delayedReports, delayedReport{w.now + time.Duration(w.rand.Int64N(int64(w.maxReportDelay))), r})
			n.delayedReports = slices.DeleteFunc(n.delayedReports, func(t delayedReport) bool {
				if t.at <= w.now {
					n.published = t.Report
				}
				return t.at <= w.now
			})
		}
		w.updateBreakers()
		check()
	}
}

// publishedReports returns the reports that have reached all directors.
func (w *world) publishedReports() map[string]Report {
	reports := map[string]Report{}
	for i, n := range w.nodes {
		if w.sendsReports(i) {
			reports[n.name] = n.published
		}
	}
	return reports
}

func (w *world) updateBreakers() {
	all := w.publishedReports()
	for i, n := range w.nodes {
		if !w.sendsReports(i) {
			continue
		}
		n.watcher.NoteReports(w.now, all)
		was := n.breaker.Allowance()
		if is := n.breaker.Update(w.now, AssessByService(n.name, all)); is != was {
			n.enteredAt[is] = w.now
			if is == FullShare {
				n.returns = append(n.returns, w.now)
			}
		}
	}
}

// assignBuckets gives buckets to the directors that may have some, or to all if none may.
func (w *world) assignBuckets() {
	nobody := !slices.ContainsFunc(w.nodes, func(n *simNode) bool { return n.breaker.Allowance() != NoShare })
	for _, n := range w.nodes {
		switch has := nobody || n.breaker.Allowance() != NoShare; {
		case !has || n.isDrained:
			n.openSince = -1
		case n.openSince < 0:
			n.openSince = w.now
		}
	}
}

// allowances returns each director's allowance.
func (w *world) allowances() (all []ShareAllowance) {
	for _, n := range w.nodes {
		all = append(all, n.breaker.Allowance())
	}
	return all
}

func (w *world) String() string {
	s := fmt.Sprintf("at %v, lost ways %v", w.now, w.cut)
	for _, n := range w.nodes {
		s += fmt.Sprintf("; %s ill %d part %d told %v", n.name, n.failure, n.breaker.Allowance(), n.published.ViewByDirector)
	}
	return s
}

func repeated(part ShareAllowance, n int) []ShareAllowance {
	return slices.Repeat([]ShareAllowance{part}, n)
}

func check(t *testing.T, w *world, what string, ok bool) {
	t.Helper()
	if !ok {
		t.Fatalf("%s: %v", what, w)
	}
}
