package probe

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

// An ill is what can be wrong with a simulated director.
type ill uint8

const (
	well     ill = iota
	mute         // nothing is answered through it: no address, a firewall, a switch
	empty        // it has no services
	isolated     // it has lost the clients' LAN, both ways
	stranded     // it reaches no real server
)

// settled is for how long a director is silent to what belongs to no connection,
// after it took buckets.
const settled = 13 * time.Second

const step = 100 * time.Millisecond

// A world has directors that try each other over virtual time, and share what
// clients they can as package membership would have it.
type world struct {
	rand  *rand.Rand
	now   time.Duration
	nodes []*simNode

	services int
	cut      map[[2]int]bool // ways between two that lose all
	loss     float64
	dead     float64 // part of the handshakes that meet a dead real server
	lag      time.Duration
	old      int // the last so many report nothing
	waiting  []answer
}

type simNode struct {
	name     string
	ill      ill
	watcher  *Watcher
	standing Standing
	open     time.Duration // since when it has buckets, or -1
	told     Report        // as the others have it
	tell     []toldLater
	last     [4]time.Duration // when it last entered each part
	returns  []time.Duration
	unlucky  bool // source hashing gives it a real server that is dead
	noTouch  bool // its firewall drops what belongs to no connection
}

type answer struct {
	at   time.Duration
	by   int
	a    Attempt
	what Outcome
}

type toldLater struct {
	at time.Duration
	Report
}

func newWorld(seed uint64, n int) *world {
	w := &world{rand: rand.New(rand.NewPCG(seed, 1)), services: 2, cut: map[[2]int]bool{}, lag: 300 * time.Millisecond}
	for i := range n {
		name := fmt.Sprintf("d%d", i+1)
		w.nodes = append(w.nodes, &simNode{name: name, watcher: NewWatcher(name, 1)})
	}
	return w
}

func (w *world) reports(i int) bool { return i < len(w.nodes)-w.old }

func (w *world) field() (f Field) {
	f.Services, f.Served = w.services, w.services > 0
	for i, n := range w.nodes {
		f.Directors = append(f.Directors, Director{Name: n.name, Reports: w.reports(i), Open: n.open >= 0 && w.now-n.open > time.Second, Settled: n.open >= 0 && w.now-n.open > settled})
	}
	return f
}

// outcome is what a probe from one director meets in another, and when that is known.
func (w *world) outcome(from, to int, a Attempt) (Outcome, time.Duration) {
	n := w.nodes[to]
	lost := w.nodes[from].ill == isolated || n.ill == isolated || n.ill == mute || w.cut[[2]int{from, to}] || w.rand.Float64() < w.loss
	switch {
	case lost, a.Kind == Touch && (n.noTouch || w.now-n.open < settled):
		return Silence, AnswerWithin
	case a.Kind == Touch:
		return Refused, 0
	case w.services == 0:
		return Accepted, 0
	case n.ill == empty:
		return Refused, 0
	case n.ill == stranded || w.nodes[from].unlucky || w.rand.Float64() < w.dead:
		if w.rand.IntN(2) == 0 {
			return Declined, 0
		}
		return Silence, AnswerWithin
	}
	return Accepted, 0
}

// run lets time pass, and calls check after each step.
func (w *world) run(d time.Duration, check func()) {
	for end := w.now + d; w.now < end; w.now += step {
		w.share()
		w.waiting = slices.DeleteFunc(w.waiting, func(s answer) bool {
			if s.at > w.now {
				return false
			}
			w.nodes[s.by].watcher.Done(w.now, s.a, s.what)
			return true
		})
		f := w.field()
		for i, n := range w.nodes {
			if !w.reports(i) {
				continue
			}
			for _, a := range n.watcher.Next(w.now, f) {
				to := slices.IndexFunc(w.nodes, func(o *simNode) bool { return o.name == a.To })
				what, after := w.outcome(i, to, a)
				w.waiting = append(w.waiting, answer{w.now + after, i, a, what})
			}
			r := n.watcher.Report(w.now)
			r.Reach, r.Out = HearsOthers, n.standing.Part() != Whole
			if n.ill == isolated {
				r.Reach = HearsNobody
			}
			n.tell = append(n.tell, toldLater{w.now + time.Duration(w.rand.Int64N(int64(w.lag))), r})
			n.tell = slices.DeleteFunc(n.tell, func(t toldLater) bool {
				if t.at <= w.now {
					n.told = t.Report
				}
				return t.at <= w.now
			})
		}
		w.judge()
		check()
	}
}

// all returns the reports as they have come to everybody.
func (w *world) all() map[string]Report {
	reports := map[string]Report{}
	for i, n := range w.nodes {
		if w.reports(i) {
			reports[n.name] = n.told
		}
	}
	return reports
}

func (w *world) judge() {
	all := w.all()
	for i, n := range w.nodes {
		if !w.reports(i) {
			continue
		}
		n.watcher.Hear(all)
		was := n.standing.Part()
		if is := n.standing.Update(w.now, Judge(n.name, all)); is != was {
			n.last[is] = w.now
			if is == Whole {
				n.returns = append(n.returns, w.now)
			}
		}
	}
}

// share gives buckets to those that shall have some, or to all if nobody shall.
func (w *world) share() {
	nobody := !slices.ContainsFunc(w.nodes, func(n *simNode) bool { return n.standing.Part() != None })
	for _, n := range w.nodes {
		switch has := nobody || n.standing.Part() != None; {
		case !has:
			n.open = -1
		case n.open < 0:
			n.open = w.now
		}
	}
}

// parts returns how much each has.
func (w *world) parts() (all []Part) {
	for _, n := range w.nodes {
		all = append(all, n.standing.Part())
	}
	return all
}

func (w *world) String() string {
	s := fmt.Sprintf("at %v, lost ways %v", w.now, w.cut)
	for _, n := range w.nodes {
		s += fmt.Sprintf("; %s ill %d part %d told %v", n.name, n.ill, n.standing.Part(), n.told.Views)
	}
	return s
}

func all(part Part, n int) []Part { return slices.Repeat([]Part{part}, n) }

func check(t *testing.T, w *world, what string, ok bool) {
	t.Helper()
	if !ok {
		t.Fatalf("%s: %v", what, w)
	}
}
