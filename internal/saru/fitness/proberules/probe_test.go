package proberules

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"saru/test/lib/need"
)

var seeds = flag.Int("seeds", 30, "random courses of events that TestRandomFailuresAlwaysLeaveOneDirectorServing tries")

// A failing director loses its share within 5 s. After the repair it regains its full share. The
// others keep theirs throughout.
func TestFailingDirectorLosesShareAndRegainsIt(t *testing.T) {
	for _, n := range []int{2, 3, 5, 16} {
		for _, how := range []failure{mute, withoutServices, isolated, withoutServers} {
			t.Run(fmt.Sprint(n, " ", how), func(t *testing.T) {
				for seed := range uint64(max(1, 12/n)) {
					w := newWorld(seed, n)
					w.lossRate = 0.02
					w.run(18*time.Second+time.Duration(w.rand.Int64N(int64(time.Second))), func() {
						check(t, w, "all is well", slices.Equal(w.allowances(), repeated(FullShare, n)))
					})
					bad := w.nodes[w.rand.IntN(n)]
					bad.failure = how
					w.run(5*time.Second, func() { check(t, w, "the others", othersHaveFullShare(w, bad)) })
					check(t, w, "soon after", bad.breaker.Allowance() != FullShare)
					w.run(15*time.Second+time.Duration(w.rand.Int64N(int64(15*time.Second))), func() {
						check(t, w, "later", bad.breaker.Allowance() != FullShare && othersHaveFullShare(w, bad))
					})
					bad.failure = healthy
					w.run(15*time.Second, func() { check(t, w, "the others", othersHaveFullShare(w, bad)) })
					check(t, w, "15 s after the repair", bad.breaker.Allowance() == FullShare)
				}
			})
		}
	}
}

// othersHaveFullShare reports whether all directors but one have their full share.
func othersHaveFullShare(w *world, but *simNode) bool {
	return !slices.ContainsFunc(w.nodes, func(n *simNode) bool { return n != but && n.breaker.Allowance() != FullShare })
}

// Random directors and paths fail and recover. Some director always keeps a share, no director
// loses its share while a watcher is answered through it, and none returns more than once a
// minute.
func TestRandomFailuresAlwaysLeaveOneDirectorServing(t *testing.T) {
	need.Slow(t)
	for seed := range uint64(*seeds) {
		r := rand.New(rand.NewPCG(seed, 2))
		w := newWorld(seed, 2+r.IntN(5))
		w.oldDirectors = r.IntN(len(w.nodes))
		w.lossRate = r.Float64() * 0.1
		for range 4 {
			w.randomizeFailures(r)
			since := w.now
			w.run(time.Duration(20+r.IntN(60))*time.Second, func() {
				check(t, w, fmt.Sprintf("seed %d: a share is left", seed), slices.ContainsFunc(w.nodes, func(n *simNode) bool { return n.breaker.Allowance() != NoShare }))
				for i, n := range w.nodes {
					// The reports still show the previous failures for some seconds.
					if n.enteredAt[NoShare] > since+10*time.Second && w.isAnsweredThrough(i) {
						check(t, w, fmt.Sprintf("seed %d: %s is answered and has lost its share", seed, n.name), false)
					}
				}
			})
		}
		for _, n := range w.nodes {
			for i := 1; i < len(n.returns); i++ {
				if n.returns[i]-n.returns[i-1] < time.Minute {
					t.Errorf("seed %d: %s returned at %v", seed, n.name, n.returns)
				}
			}
		}
	}
}

// randomizeFailures replaces all failures with random ones.
func (w *world) randomizeFailures(r *rand.Rand) {
	clear(w.cut)
	for i, n := range w.nodes {
		n.failure = healthy
		if r.IntN(3) == 0 {
			n.failure = failure(r.IntN(5))
		}
		for j := range w.nodes {
			if i != j && r.IntN(4) == 0 {
				w.cut[[2]int{i, j}] = true
			}
		}
	}
}

// isAnsweredThrough reports whether some watcher of a director gets replies through it.
func (w *world) isAnsweredThrough(to int) bool {
	for i, n := range w.nodes {
		if i != to && w.sendsReports(i) && n.failure != isolated && !w.cut[[2]int{i, to}] && w.nodes[to].failure == healthy &&
			slices.Contains(DirectorsProbedBy(n.name, w.cluster().Directors), w.nodes[to].name) {
			return true
		}
	}
	return false
}

// Dead, restarting or missing real servers take no share away. Neither do lost packets,
// firewalls that drop packets of unknown connections, or failures of all directors.
func TestFailuresOutsideTheDirectorMoveNoShare(t *testing.T) {
	need.Slow(t)
	for name, f := range map[string]func(w *world){
		"packets are lost":                       func(w *world) { w.lossRate = 0.2 },
		"some real servers are dead":             func(w *world) { w.deadServerRate = 0.7 },
		"all real servers are dead":              func(w *world) { w.deadServerRate = 1 },
		"no services":                            func(w *world) { w.services = 0 },
		"one has always hidden its closed ports": func(w *world) { w.services, w.nodes[0].failure = 0, mute },
		"all others are of an old version":       func(w *world) { w.oldDirectors = len(w.nodes) - 1 },
		"a firewall on one":                      func(w *world) { w.nodes[0].dropsACKs = true },
		"a firewall on all":                      func(w *world) { dropACKsEverywhere(w) },
		"no director reaches one": func(w *world) {
			w.afterWarmUp(func() { forEachNode(w, func(n *simNode) { n.failure = withoutServers }) })
		},
		"nobody answers": func(w *world) { w.afterWarmUp(func() { forEachNode(w, func(n *simNode) { n.failure = mute }) }) },
		"nobody answers after drains": func(w *world) {
			w.afterWarmUp(w.drainEachInTurn)
			forEachNode(w, func(n *simNode) { n.failure = mute })
		},
		"the real servers die after drains": func(w *world) {
			w.afterWarmUp(w.drainEachInTurn)
			w.deadServerRate = 1
		},
		"new firewalls after drains": func(w *world) {
			w.afterWarmUp(w.drainEachInTurn)
			dropACKsEverywhere(w)
		},
		"no services on any": func(w *world) {
			w.afterWarmUp(func() { forEachNode(w, func(n *simNode) { n.failure = withoutServices }) })
		},
		"the whole LAN is gone": func(w *world) { w.afterWarmUp(func() { forEachNode(w, func(n *simNode) { n.failure = isolated }) }) },
	} {
		t.Run(name, func(t *testing.T) {
			for _, n := range []int{2, 3, 4} {
				for seed := range uint64(2) {
					w := newWorld(seed, n)
					f(w)
					w.run(2*time.Minute, func() { check(t, w, "nobody loses a share", slices.Equal(w.allowances(), repeated(FullShare, n))) })
				}
			}
		})
	}
}

// A watcher that meets the same dead real server through all directors puts none of them at
// fault, even if a second watcher does too.
func TestDeadServerUnderSourceHashingMovesNoShare(t *testing.T) {
	for _, n := range []int{3, 4} {
		w := newWorld(1, n)
		w.pinsProbes = true
		w.nodes[0].hashedToDeadServer, w.nodes[1].hashedToDeadServer = true, true
		w.run(2*time.Minute, func() { check(t, w, "nobody loses a share", slices.Equal(w.allowances(), repeated(FullShare, n))) })
		if w.nodes[0].published.ViewByDirector["d3"] != ViewNoRealServer {
			t.Errorf("the one with a dead real server finds %v", w.nodes[0].published.ViewByDirector)
		}
	}
}

// A failure of all directors takes no share away when it ends, whichever watcher notices the
// repair first.
func TestRecoveryOfAllDirectorsMovesNoShare(t *testing.T) {
	for _, how := range []failure{mute, withoutServices, withoutServers} {
		for seed := range uint64(30) {
			n := 2 + int(seed%2)
			w := newWorld(seed, n)
			w.lossRate = 0.02
			kept := func() { check(t, w, "nobody loses a share", slices.Equal(w.allowances(), repeated(FullShare, n))) }
			w.afterWarmUp(func() { forEachNode(w, func(n *simNode) { n.failure = how }) })
			w.run(30*time.Second+time.Duration(seed)*step, kept)
			forEachNode(w, func(n *simNode) { n.failure = healthy })
			w.run(20*time.Second, kept)
		}
	}
}

// Without a TCP service, a director whose closed port falls silent loses its share. When all
// directors have the same firewall, it is no worse than the others, and gets its share back.
func TestDirectorRegainsShareWhenFirewallBlocksProbesEverywhere(t *testing.T) {
	w := newWorld(1, 3)
	w.services = 0
	w.afterWarmUp(func() { w.nodes[0].failure = mute })
	w.run(5*time.Second, func() {})
	check(t, w, "on the first", slices.Equal(w.allowances(), []ShareAllowance{NoShare, FullShare, FullShare}))
	forEachNode(w, func(n *simNode) { n.failure = mute })
	w.run(time.Minute, func() {})
	check(t, w, "on all", slices.Equal(w.allowances(), repeated(FullShare, 3)))
}

// A director that has just got its buckets back answers no ACK probe, so its earlier answers must count.
func TestSilentDirectorGivesWayAfterBothWereDrainedInTurn(t *testing.T) {
	w := newWorld(1, 2)
	w.afterWarmUp(w.drainEachInTurn)
	w.nodes[0].failure = mute
	w.run(6*time.Second, func() {})
	check(t, w, "the silent director gives way", slices.Equal(w.allowances(), []ShareAllowance{NoShare, FullShare}))
}

func (w *world) drainEachInTurn() {
	forEachNode(w, func(n *simNode) {
		n.isDrained = true
		w.run(8*time.Second, func() {})
		n.isDrained = false
		w.run(2*time.Second, func() {})
	})
}

func dropACKsEverywhere(w *world) { forEachNode(w, func(n *simNode) { n.dropsACKs = true }) }

func forEachNode(w *world, f func(n *simNode)) {
	for _, n := range w.nodes {
		f(n)
	}
}

// afterWarmUp calls f when the cluster has been healthy for a while.
func (w *world) afterWarmUp(f func()) {
	w.run(20*time.Second, func() {})
	f()
}

// No director sends more than MaxProbesPerSecond probes a second and those that it has saved,
// whatever the cluster's size and failures, and every director is probed.
func TestProbeRateIsBounded(t *testing.T) {
	for _, c := range []struct{ n, old int }{{2, 0}, {3, 0}, {16, 0}, {16, 15}, {16, 12}} {
		w := newWorld(1, c.n)
		w.oldDirectors = c.old
		const seconds = 30
		countMost := func() (most int) {
			forEachNode(w, func(n *simNode) { n.probesSent = 0 })
			w.run(seconds*time.Second, func() {})
			forEachNode(w, func(n *simNode) { most = max(most, n.probesSent) })
			return most
		}
		if quiet := countMost(); quiet > seconds*MaxProbesPerSecond+MaxSavedProbes || c.old == 0 && quiet > seconds*(probersPerDirector+1) {
			t.Errorf("%d directors, %d old: %d probes in %d s while all is well", c.n, c.old, quiet, seconds)
		}
		views := 0
		for _, n := range w.nodes {
			views += len(n.published.ViewByDirector)
		}
		if want := c.n * min(probersPerDirector, c.n-1); c.old == 0 && views != want || c.old > 0 && views < c.n-1 {
			t.Errorf("%d directors, %d old: %d views", c.n, c.old, views)
		}
		for _, fail := range []func(){
			func() { w.deadServerRate = 0.5 },
			func() { forEachNode(w, func(n *simNode) { n.failure = mute }) },
		} {
			fail()
			if most := countMost(); most > seconds*MaxProbesPerSecond+MaxSavedProbes {
				t.Errorf("%d directors, %d old: %d probes in %d s", c.n, c.old, most, seconds)
			}
		}
	}
}

func TestEachDirectorProbesItsSuccessorsInTheRing(t *testing.T) {
	ring := func(reports string) (all []Director) {
		for i, c := range reports {
			all = append(all, Director{Name: fmt.Sprintf("d%d", i), SendsReports: c == 'r'})
		}
		return all
	}
	for _, c := range []struct {
		self, reports string
		want          []string
	}{
		{"d0", "r", nil},
		{"d9", "rr", nil},
		{"d1", "rr", []string{"d0"}},
		{"d3", "rrrrrr", []string{"d4", "d5", "d0"}},
		{"d0", "r----r", []string{"d1", "d2", "d3", "d4", "d5"}},
		{"d0", "rr-r-rr", []string{"d1", "d2", "d3", "d4", "d5"}},
	} {
		if got := DirectorsProbedBy(c.self, ring(c.reports)); !slices.Equal(got, c.want) {
			t.Errorf("%s of %s watches %v, want %v", c.self, c.reports, got, c.want)
		}
	}
}

// Peers without buckets cannot be probed, so their watcher need not wake up.
func TestNoProbeIsDueForPeerWithoutBuckets(t *testing.T) {
	w, f := NewScheduler("d1", 1), Cluster{Services: make([]Service, 1), ExpectsSYNACK: true, Directors: []Director{{Name: "d1"}, {Name: "d2"}}}
	if due := w.DueProbes(time.Second, f); len(due) > 0 || w.NextDueAt() < time.Hour {
		t.Errorf("without buckets %v are due, and the next at %v", due, w.NextDueAt())
	}
	f.Directors[1].HasBuckets = true
	if due := w.DueProbes(time.Second, f); len(due) != 1 {
		t.Errorf("%v are due", due)
	}
}

// Many shares together send few more probes than one share.
func TestSharesDivideTheProbeRate(t *testing.T) {
	for shares, most := range map[int]int{1: 3, 3: 9, 16: 16} {
		f := Cluster{Services: make([]Service, 1), ExpectsSYNACK: true}
		for i := range 4 {
			f.Directors = append(f.Directors, Director{Name: fmt.Sprint("d", i), SendsReports: true, HasBuckets: true, ResetsUnknownConns: true})
		}
		w, sent := NewScheduler("d0", shares), 0
		const seconds = 60
		for now := time.Duration(0); now < seconds*time.Second; now += step {
			for _, a := range w.DueProbes(now, f) {
				// An ACK probe accompanies a SYN twice a minute.
				if a.Kind == SYNProbe {
					sent++
				}
				w.RecordOutcome(now, a, OutcomeAccepted)
			}
		}
		if sent*shares > most*seconds || sent == 0 {
			t.Errorf("%d shares: %d probes in %d s for each", shares, sent, seconds)
		}
	}
}

// withShares runs f in healthy worlds, each of which is one of many shares. The watchers'
// rounds take several seconds, and are out of step with each other.
func withShares(t *testing.T, f func(t *testing.T, w *world)) {
	for _, shares := range []int{4, 8, 16} {
		t.Run(fmt.Sprint(shares, " shares"), func(t *testing.T) {
			for seed := range uint64(12) {
				w := newWorld(seed, 2+int(seed%3))
				forEachNode(w, func(n *simNode) {
					n.watcher = NewScheduler(n.name, shares)
					w.run(time.Duration(w.rand.IntN(60))*step, func() {})
				})
				w.run(30*time.Second, func() {})
				f(t, w)
			}
		})
	}
}

// A view from before the repair does not end a trial.
func TestRepairedDirectorRegainsBucketsWithManyShares(t *testing.T) {
	withShares(t, func(t *testing.T, w *world) {
		bad := w.nodes[0]
		bad.failure = mute
		w.run(15*time.Second, func() {
			if bad.breaker.Allowance() == NoShare {
				bad.failure = healthy
			}
		})
		check(t, w, "it is found", bad.failure == healthy)
		w.run(10*time.Second, func() {})
		check(t, w, "it is back", slices.Equal(w.allowances(), repeated(FullShare, len(w.nodes))))
	})
}

// A view from before a failure of all directors is no evidence against the one that is probed
// first.
func TestFailureOfAllDirectorsMovesNoneOfManyShares(t *testing.T) {
	withShares(t, func(t *testing.T, w *world) {
		forEachNode(w, func(n *simNode) { n.failure = mute })
		w.run(20*time.Second, func() {
			check(t, w, "nobody loses a share", slices.Equal(w.allowances(), repeated(FullShare, len(w.nodes))))
		})
	})
}

// The drained director gets no more probes, so its last answer is older than the failure.
func TestSuccessFromBeforeTheFailureBlamesNobody(t *testing.T) {
	for _, how := range []failure{mute, withoutServices, withoutServers} {
		for n := 2; n <= 4; n++ {
			w := newWorld(1, n)
			w.afterWarmUp(func() { forEachNode(w, func(n *simNode) { n.failure = how }) })
			w.nodes[0].isDrained = true
			w.run(20*time.Second, func() { check(t, w, "nobody loses a share", slices.Equal(w.allowances(), repeated(FullShare, n))) })
		}
	}
}

// A longer timeout must not let a view go stale before it becomes ViewSilent.
func TestSilentDirectorIsFoundWithAnyReplyTimeout(t *testing.T) {
	field := Cluster{Services: make([]Service, 1), ExpectsSYNACK: true, Directors: []Director{
		{Name: "d1", SendsReports: true}, {Name: "d2", SendsReports: true, HasBuckets: true, ResetsUnknownConns: true},
	}}
	for lease, want := range map[time.Duration]time.Duration{
		300 * time.Millisecond: MinReplyTimeout, 2 * time.Second: time.Second, 10 * time.Second: 2 * time.Second,
	} {
		if got := ReplyTimeout(lease); got != want {
			t.Errorf("lease %v: patience %v, want %v", lease, got, want)
		}
		w := NewScheduler("d1", 1)
		for now := step; w.Report(now).ViewByDirector["d2"] != ViewSilent; now += step {
			if now > trialTimeout {
				t.Fatalf("lease %v: no verdict within a trial", lease)
			}
			due := w.DueProbes(now, field)
			if len(due) > 0 {
				now += ReplyTimeout(lease)
			}
			for _, a := range due {
				w.RecordOutcome(now, a, OutcomeNoReply)
			}
		}
	}
}
