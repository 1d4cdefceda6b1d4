package proberules

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

// forEachWorld runs f in healthy worlds of two to four directors, with 1 % loss. A fifteenth of
// -seeds is tried for each size.
func forEachWorld(t *testing.T, services int, f func(t *testing.T, w *world)) {
	for n := 2; n <= 4; n++ {
		for seed := range uint64(max(1, *seeds/15)) {
			t.Run(fmt.Sprintf("%d services, %d directors, seed %d", services, n, seed), func(t *testing.T) {
				w := newWorld(seed, n)
				w.services, w.lossRate = services, 0.01
				f(t, w)
			})
		}
	}
}

// runWithoutBlame lets time pass, in which all directors must keep their shares.
func (w *world) runWithoutBlame(t *testing.T, d time.Duration) {
	t.Helper()
	w.run(d, func() { check(t, w, "nobody loses a share", othersHaveFullShare(w, nil)) })
}

// warmUp lets enough time pass for ACK probes, and a random part of a round.
func (w *world) warmUp(t *testing.T) {
	w.runWithoutBlame(t, 20*time.Second+time.Duration(w.rand.IntN(10))*step)
}

// checkServices checks which services all directors find to fail wholly, and which in part.
func (w *world) checkServices(t *testing.T, when string, dead, partial ServiceSet) {
	t.Helper()
	for _, n := range w.nodes {
		if _, r, _ := n.watcher.ServiceResults(); r.Failing&^r.Answered != dead || r.Failing&r.Answered != partial {
			t.Fatalf("%s: %s finds %b answered and %b failing: %v", when, n.name, r.Answered, r.Failing, w)
		}
	}
}

// However many services have no server, and wherever they are in the list, no director is said to
// fail. The services are named, and a director that does fail is still found within 5 s.
func TestServicesWithoutServersBlameNoDirector(t *testing.T) {
	for _, dead := range []ServiceSet{firstServices(32), ^firstServices(32), ^ServiceSet(1 << 40)} {
		forEachWorld(t, MaxServices, func(t *testing.T, w *world) {
			w.deadServices = dead
			w.run(8*time.Minute, func() {
				for _, n := range w.nodes {
					check(t, w, "nobody fails", !Assess(n.name, w.publishedReports()).View.IsFinal())
				}
			})
			for _, n := range w.nodes {
				if _, r, ever := n.watcher.ServiceResults(); r.Failing != dead || ever != ^dead {
					t.Fatalf("%s finds %b failing, and %b ever answered", n.name, r.Failing, ever)
				}
			}
			w.lossRate, w.nodes[0].failure = 0, withoutServers
			w.run(5*time.Second, func() { check(t, w, "the others", othersHaveFullShare(w, w.nodes[0])) })
			check(t, w, "after 5 s", w.nodes[0].breaker.Allowance() == NoShare)
		})
	}
}

// Services and real servers die and return at random, alike for all directors.
func TestDyingServersAndServicesBlameNoDirector(t *testing.T) {
	for _, services := range []int{1, 5, MaxServices} {
		forEachWorld(t, services, func(t *testing.T, w *world) {
			r := rand.New(rand.NewPCG(w.rand.Uint64(), 3))
			for range 12 {
				w.deadServerRate = []float64{0, 0, 0.25, 0.5, 0.7, 0.9, 1}[r.IntN(7)]
				w.deadServices = []ServiceSet{0, 0, ServiceSet(r.Uint64()), ^ServiceSet(1 << r.IntN(services))}[r.IntN(4)]
				w.runWithoutBlame(t, time.Duration(5+r.IntN(300))*step)
			}
		})
	}
}

// With least-connection scheduling, one director may give a long run of connections to a dead
// real server, while another gives it every second one.
func TestDeadServerThatOneDirectorPrefersMovesNoShareAtOnce(t *testing.T) {
	forEachWorld(t, 1, func(t *testing.T, w *world) {
		w.warmUp(t)
		w.deadServerRate = 0.5
		w.runWithoutBlame(t, 5*time.Second)
		w.nodes[0].failure = withoutServers
		w.runWithoutBlame(t, 8*time.Second)
	})
}

// The scheduler gives one director's probes to a dead real server. That is nobody's fault, even with two.
func TestSourceHashingToDeadServerBlamesNobody(t *testing.T) {
	forEachWorld(t, 1, func(t *testing.T, w *world) {
		w.pinsProbes = true
		w.warmUp(t)
		w.nodes[0].hashedToDeadServer = true
		w.runWithoutBlame(t, time.Minute)
	})
}

// A service that fails everywhere is found within some seconds, and so is its repair.
func TestFailingServiceIsFoundAndCleared(t *testing.T) {
	forEachWorld(t, 3, func(t *testing.T, w *world) {
		w.lossRate = 0
		w.warmUp(t)
		w.deadServices = 2
		w.runWithoutBlame(t, 8*time.Second)
		w.checkServices(t, "after 8 s", 2, 0)
		w.runWithoutBlame(t, time.Minute)
		w.checkServices(t, "after a minute", 2, 0)
		w.deadServices = 0
		w.runWithoutBlame(t, 5*time.Second)
		w.checkServices(t, "after the repair", 0, 0)
	})
}

// Another service has no server anywhere, which must not hide the difference.
func TestDirectorThatFailsOneServiceLosesShareUntilRepair(t *testing.T) {
	forEachWorld(t, 4, func(t *testing.T, w *world) {
		w.deadServices = 8
		w.warmUp(t)
		bad := w.nodes[0]
		bad.deadServices = 2
		others := func() { check(t, w, "the others", othersHaveFullShare(w, bad)) }
		w.run(15*time.Second, others)
		w.run(2*time.Minute, func() {
			others()
			check(t, w, "it stays out", bad.breaker.Allowance() != FullShare)
		})
		bad.deadServices = 0
		w.run(20*time.Second, others)
		check(t, w, "after the repair", bad.breaker.Allowance() == FullShare)
	})
}

func TestDirectorsThatFailDifferentServicesKeepTheirShares(t *testing.T) {
	forEachWorld(t, 4, func(t *testing.T, w *world) {
		w.warmUp(t)
		for i, n := range w.nodes {
			n.deadServices = 1 << i
		}
		w.runWithoutBlame(t, time.Minute)
	})
}

// When a health check takes the dead real server out, its failures are forgotten at once. A director
// that fails next is found as soon as ever.
func TestRemovalOfDeadServerEndsDoubt(t *testing.T) {
	forEachWorld(t, 1, func(t *testing.T, w *world) {
		w.warmUp(t)
		w.deadServerRate = 0.5
		w.runWithoutBlame(t, 10*time.Second)
		w.deadServerRate, w.lossRate, w.serversID = 0, 0, 1
		w.runWithoutBlame(t, 2*time.Second)
		w.checkServices(t, "after its removal", 0, 0)
		w.runWithoutBlame(t, 2*time.Second)
		w.nodes[0].failure = withoutServers
		w.run(5*time.Second, func() {})
		check(t, w, "5 s after a director failed", w.nodes[0].breaker.Allowance() == NoShare)
	})
}

// Neither lost packets, nor short outages of all paths, nor a failing director make a service look
// faulty.
func TestLostPacketsAndFailingDirectorsBlameNoService(t *testing.T) {
	for _, services := range []int{1, 5} {
		forEachWorld(t, services, func(t *testing.T, w *world) {
			noService := func() {
				check(t, w, "no service fails", !slices.ContainsFunc(w.nodes, func(n *simNode) bool { return n.published.Services.Failing != 0 }))
			}
			for _, how := range []failure{mute, withoutServers, withoutServices} {
				// This is a loss of 1 % in each direction.
				w.lossRate = 0.02
				w.run(3*time.Minute, noService)
				w.lossRate = 1
				w.run(1500*time.Millisecond, noService)
				w.lossRate = 0.02
				w.run(10*time.Second, noService)
				w.nodes[0].failure = how
				w.run(20*time.Second, noService)
				w.nodes[0].failure = healthy
			}
		})
	}
}

// Release 0.2.0 notices late that the real servers have died. Its outdated view must not put the
// blame on it.
func TestOldProberIsNotBlamedForRealServers(t *testing.T) {
	c := Cluster{Services: make([]Service, 1), ExpectsSYNACK: true, Directors: []Director{{Name: "d1", SendsReports: true}, {Name: "d2", SendsReports: true, HasBuckets: true}}}
	old, _ := ParseReport("0tw"+shortDirectorID("d1")+"s", []string{"d1"})
	w, now := NewScheduler("d1", 1), step
	for ; now < time.Minute; now += step {
		w.NoteReports(now, map[string]Report{"d2": old})
		for _, a := range w.DueProbes(now, c) {
			w.RecordOutcome(now, a, OutcomeNoReply)
		}
	}
	if got := w.Report(now).ViewByDirector["d2"]; got != ViewUnclear {
		t.Errorf("the view is %v", got)
	}
}

func TestFailedServicesSurviveEncodingBesideUnknownDirector(t *testing.T) {
	r := Report{
		ViewByDirector: map[string]View{"d1": ViewServing, "d2": ViewServing, "d3": ViewDoubtful}, Services: ServiceResults{ListID: 1},
		FailedByDirector: map[string]ServiceSet{"d1": 5, "d2": 1 << 63},
	}
	got, _ := ParseReport(r.Text(), []string{"d2", "d3"})
	if len(got.FailedByDirector) != 1 || got.FailedByDirector["d2"] != 1<<63 || got.BlockedServices != 0 {
		t.Errorf("%q is %+v", r.Text(), got)
	}
}

func TestServiceResultsSurviveEncoding(t *testing.T) {
	r := Report{ViewByDirector: map[string]View{"d1": ViewServing}, Services: ServiceResults{65535, 31, 32, true}, RouterID: 37}
	want := "0-w" + shortDirectorID("d1") + "s;1ekf,v,w,1,11"
	if got := r.Text(); got != want {
		t.Errorf("%+v is %q, want %q", r, got, want)
	}
	for text, want := range map[string]ServiceResults{want: r.Services, want + ",later": r.Services, want[:len(want)-3]: {}} {
		if got, _ := ParseReport(text, []string{"d1"}); got.Services != want || got.ViewByDirector["d1"] != ViewServing {
			t.Errorf("%q is %+v", text, got)
		}
	}
}
