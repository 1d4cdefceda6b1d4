package probe

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

var seeds = flag.Int("seeds", 30, "random courses of events that TestAnySubsetFails tries")

// The one that fails has no share within 5 s, or 7 s if it lacks services and 25 s if it reaches no real server, and its whole share
// again after the repair; the others keep theirs.
func TestOneFails(t *testing.T) {
	for _, n := range []int{2, 3, 5, 16} {
		for _, how := range []ill{mute, empty, isolated, stranded} {
			t.Run(fmt.Sprint(n, " ", how), func(t *testing.T) {
				for seed := range uint64(max(1, 12/n)) {
					w := newWorld(seed, n)
					w.loss = 0.02
					w.run(18*time.Second+time.Duration(w.rand.Int64N(int64(time.Second))), func() {
						check(t, w, "all is well", slices.Equal(w.parts(), all(Whole, n)))
					})
					bad := w.nodes[w.rand.IntN(n)]
					bad.ill = how
					within := 5 * time.Second
					switch how {
					case empty:
						within = 7 * time.Second
					case stranded:
						within = 25 * time.Second
					}
					w.run(within, func() { check(t, w, "the others", sound(w, bad)) })
					check(t, w, "soon after", bad.standing.Part() != Whole)
					w.run(15*time.Second+time.Duration(w.rand.Int64N(int64(15*time.Second))), func() {
						check(t, w, "later", bad.standing.Part() != Whole && sound(w, bad))
					})
					bad.ill = well
					w.run(15*time.Second, func() { check(t, w, "the others", sound(w, bad)) })
					check(t, w, "15 s after the repair", bad.standing.Part() == Whole)
				}
			})
		}
	}
}

// sound reports whether all but one have their whole share.
func sound(w *world, but *simNode) bool {
	return !slices.ContainsFunc(w.nodes, func(n *simNode) bool { return n != but && n.standing.Part() != Whole })
}

// Whatever fails, and whichever ways between directors, and however it changes: not
// all lose their share, nobody through whom a watcher is answered loses it, and
// nobody returns more than once a minute.
func TestAnySubsetFails(t *testing.T) {
	for seed := range uint64(*seeds) {
		r := rand.New(rand.NewPCG(seed, 2))
		w := newWorld(seed, 2+r.IntN(5))
		w.old = r.IntN(len(w.nodes))
		w.loss = r.Float64() * 0.1
		for range 4 {
			w.fail(r)
			since := w.now
			w.run(time.Duration(20+r.IntN(60))*time.Second, func() {
				check(t, w, fmt.Sprintf("seed %d: a share is left", seed), slices.ContainsFunc(w.nodes, func(n *simNode) bool { return n.standing.Part() != None }))
				for i, n := range w.nodes {
					// What was wrong before is known for some seconds more.
					if n.last[None] > since+10*time.Second && w.answered(i) {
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

// fail makes other things wrong.
func (w *world) fail(r *rand.Rand) {
	clear(w.cut)
	for i, n := range w.nodes {
		n.ill = well
		if r.IntN(3) == 0 {
			n.ill = ill(r.IntN(5))
		}
		for j := range w.nodes {
			if i != j && r.IntN(4) == 0 {
				w.cut[[2]int{i, j}] = true
			}
		}
	}
}

// answered reports whether somebody who watches a director is answered through it.
func (w *world) answered(to int) bool {
	for i, n := range w.nodes {
		if i != to && w.reports(i) && n.ill != isolated && !w.cut[[2]int{i, to}] && w.nodes[to].ill == well &&
			slices.Contains(Watched(n.name, w.field().Directors), w.nodes[to].name) {
			return true
		}
	}
	return false
}

// Real servers that are dead, start again or are none, on some directors and not on
// others, take no share away; lost packets neither, and firewalls that drop what
// belongs to no connection neither.
func TestOthersFaults(t *testing.T) {
	for name, f := range map[string]func(w *world){
		"packets are lost":                       func(w *world) { w.loss = 0.2 },
		"some real servers are dead":             func(w *world) { w.dead = 0.7 },
		"all real servers are dead":              func(w *world) { w.dead = 1 },
		"no services":                            func(w *world) { w.services = 0 },
		"one has always hidden its closed ports": func(w *world) { w.services, w.nodes[0].ill = 0, mute },
		"all others are of an old version":       func(w *world) { w.old = len(w.nodes) - 1 },
		"a firewall on one":                      func(w *world) { w.nodes[0].noTouch = true },
		"a firewall on all":                      func(w *world) { firewalls(w) },
		"no director reaches one":                func(w *world) { w.later(func() { each(w, func(n *simNode) { n.ill = stranded }) }) },
		"nobody answers":                         func(w *world) { w.later(func() { each(w, func(n *simNode) { n.ill = mute }) }) },
		"no services on any":                     func(w *world) { w.later(func() { each(w, func(n *simNode) { n.ill = empty }) }) },
		"the whole LAN is gone":                  func(w *world) { w.later(func() { each(w, func(n *simNode) { n.ill = isolated }) }) },
	} {
		t.Run(name, func(t *testing.T) {
			for _, n := range []int{2, 3, 4} {
				for seed := range uint64(2) {
					w := newWorld(seed, n)
					f(w)
					w.run(2*time.Minute, func() { check(t, w, "nobody loses a share", slices.Equal(w.parts(), all(Whole, n))) })
				}
			}
		})
	}
}

// Who meets the same dead real server through all directors accuses none, even if
// two do.
func TestSourceHashing(t *testing.T) {
	for _, n := range []int{3, 4} {
		w := newWorld(1, n)
		w.nodes[0].unlucky, w.nodes[1].unlucky = true, true
		w.run(2*time.Minute, func() { check(t, w, "nobody loses a share", slices.Equal(w.parts(), all(Whole, n))) })
		if w.nodes[0].told.Views["d3"] != Unserved {
			t.Errorf("the one with a dead real server finds %v", w.nodes[0].told.Views)
		}
	}
}

// What fails on all directors and is repaired on all takes no share away, whichever
// watcher notices the repair first.
func TestAllRecover(t *testing.T) {
	for _, how := range []ill{mute, empty, stranded} {
		for seed := range uint64(30) {
			n := 2 + int(seed%2)
			w := newWorld(seed, n)
			w.loss = 0.02
			kept := func() { check(t, w, "nobody loses a share", slices.Equal(w.parts(), all(Whole, n))) }
			w.later(func() { each(w, func(n *simNode) { n.ill = how }) })
			w.run(30*time.Second+time.Duration(seed)*step, kept)
			each(w, func(n *simNode) { n.ill = well })
			w.run(20*time.Second, kept)
		}
	}
}

// Without a TCP service, a director whose closed port falls silent loses its share. When the
// same firewall has come to all, it is no worse than they, and gets its share back.
func TestFirewallIsRolledOut(t *testing.T) {
	w := newWorld(1, 3)
	w.services = 0
	w.later(func() { w.nodes[0].ill = mute })
	w.run(5*time.Second, func() {})
	check(t, w, "on the first", slices.Equal(w.parts(), []Part{None, Whole, Whole}))
	each(w, func(n *simNode) { n.ill = mute })
	w.run(time.Minute, func() {})
	check(t, w, "on all", slices.Equal(w.parts(), all(Whole, 3)))
}

func firewalls(w *world) { each(w, func(n *simNode) { n.noTouch = true }) }

func each(w *world, f func(n *simNode)) {
	for _, n := range w.nodes {
		f(n)
	}
}

// later does f when all has been well for a while.
func (w *world) later(f func()) {
	w.run(20*time.Second, func() {})
	f()
}

// However many there are, and whatever fails, nobody sends more than MaxRate a second,
// and everybody is tried.
func TestRate(t *testing.T) {
	for _, c := range []struct{ n, old int }{{2, 0}, {3, 0}, {16, 0}, {16, 15}, {16, 12}} {
		w := newWorld(1, c.n)
		w.old = c.old
		most := 0
		count := func() {
			for _, n := range w.nodes {
				most = max(most, len(n.watcher.sent))
			}
		}
		w.run(10*time.Second, count)
		if quiet := most; quiet > MaxRate || c.old == 0 && quiet > watchers+1 {
			t.Errorf("%d directors, %d old: %d probes a second while all is well", c.n, c.old, quiet)
		}
		views := 0
		for _, n := range w.nodes {
			views += len(n.told.Views)
		}
		if want := c.n * min(watchers, c.n-1); c.old == 0 && views != want || c.old > 0 && views < c.n-1 {
			t.Errorf("%d directors, %d old: %d views", c.n, c.old, views)
		}
		each(w, func(n *simNode) { n.ill = mute })
		w.run(20*time.Second, count)
		if most > MaxRate {
			t.Errorf("%d directors, %d old: %d probes a second", c.n, c.old, most)
		}
	}
}

func TestWatched(t *testing.T) {
	ring := func(reports string) (all []Director) {
		for i, c := range reports {
			all = append(all, Director{Name: fmt.Sprintf("d%d", i), Reports: c == 'r'})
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
		if got := Watched(c.self, ring(c.reports)); !slices.Equal(got, c.want) {
			t.Errorf("%s of %s watches %v, want %v", c.self, c.reports, got, c.want)
		}
	}
}

// A director that has nothing to do is not woken: others without buckets cannot be tried.
func TestNothingIsDue(t *testing.T) {
	w, f := NewWatcher("d1", 1), Field{Services: 1, Served: true, Directors: []Director{{Name: "d1"}, {Name: "d2"}}}
	if due := w.Next(time.Second, f); len(due) > 0 || w.Due() < time.Hour {
		t.Errorf("without buckets %v are due, and the next at %v", due, w.Due())
	}
	f.Directors[1].Open = true
	if due := w.Next(time.Second, f); len(due) != 1 {
		t.Errorf("%v are due", due)
	}
}

// Many shares send little more than one.
func TestManyShares(t *testing.T) {
	for shares, most := range map[int]int{1: 3, 3: 9, 16: 16} {
		f := Field{Services: 1, Served: true}
		for i := range 4 {
			f.Directors = append(f.Directors, Director{Name: fmt.Sprint("d", i), Reports: true, Open: true, Settled: true})
		}
		w, sent := NewWatcher("d0", shares), 0
		const seconds = 60
		for now := time.Duration(0); now < seconds*time.Second; now += step {
			for _, a := range w.Next(now, f) {
				sent++
				w.Done(now, a, Accepted)
			}
		}
		if sent*shares > most*seconds || sent == 0 {
			t.Errorf("%d shares: %d probes in %d s for each", shares, sent, seconds)
		}
	}
}
