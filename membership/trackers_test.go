package membership

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"saru/test/lib/need"
)

const simFailbackDelay = 15 * time.Second

func onCore(f func(c *Core, now time.Duration)) func(*simNode) { return func(n *simNode) { n.call(f) } }

// fitnessActions are the steps of the scenarios with trackers and delayed failbacks.
var fitnessActions = map[string]func(*simNode){
	"kill":    (*simNode).kill,
	"start":   (*simNode).start,
	"wait":    func(n *simNode) { n.w.run(n.w.now + simFailbackDelay/3) },
	"pass":    onCore(func(c *Core, now time.Duration) { c.SetTrackerResults(now, 0, false) }),
	"fail":    onCore(func(c *Core, now time.Duration) { c.SetTrackerResults(now, 1, false) }),
	"fail2":   onCore(func(c *Core, now time.Duration) { c.SetTrackerResults(now, 2, false) }),
	"close":   onCore(func(c *Core, now time.Duration) { c.SetTrackerResults(now, 1, true) }),
	"degrade": onCore(func(c *Core, now time.Duration) { c.SetDegraded(now, true) }),
	"outage":  onCore(func(c *Core, now time.Duration) { c.SetDegraded(now, true); c.SetWeight(now, 1) }),
	"drain":   onCore(func(c *Core, now time.Duration) { c.Drain(now, true) }),
	"freeze":  onCore(func(c *Core, now time.Duration) { c.Freeze(now, true) }),
	"pin":     onCore(func(c *Core, now time.Duration) { c.Pin(now, c.id) }),
	"nodelay": onCore(func(c *Core, now time.Duration) { c.SetFailbackDelay(now, 0) }),

	"unforwarded": onCore(func(c *Core, now time.Duration) { c.SetForwarding(now, ForwardingFails) }),
	"forwarded":   onCore(func(c *Core, now time.Duration) { c.SetForwarding(now, ForwardingWorks) }),
}

// runFitnessSteps runs steps such as "fail d1 d0+d2": an action, its director, and the directors
// that serve three seconds later, or "-". That covers a hand-over whose barrier times out.
func (w *world) runFitnessSteps(t *testing.T, steps string) {
	t.Helper()
	for step := range strings.SplitSeq(steps, ", ") {
		words := strings.Fields(step)
		fitnessActions[words[0]](w.nodes[words[1][1]-'0'])
		if words[2] == "-" {
			w.run(w.now + 3*time.Second)
		} else {
			w.settle(t, 3*time.Second)
		}
		if got := w.servingNames(); got != words[2] || len(w.failures) > 0 {
			t.Fatalf("%s: %s serve; %v\n%s", step, got, w.failures, w.dump())
		}
	}
}

func (w *world) servingNames() string {
	var names []string
	for i, count := range w.bucketCounts() {
		if count > 0 {
			names = append(names, w.nodes[i].name)
		}
	}
	if names == nil {
		return "-"
	}
	return strings.Join(names, "+")
}

func TestTrackersDecideWhoServes(t *testing.T) {
	failback, noFailback := &Preference{[]string{"d1", "d0"}, true}, &Preference{[]string{"d1", "d0"}, false}
	for _, c := range []struct {
		name string
		// preference is nil where all directors serve.
		preference *Preference
		steps      string
	}{
		{"a short common failure", failback, "fail d1 d0, fail d0 d0, pass d0 d0, wait d0 d0, pass d1 d1"},
		{"a lasting common failure", failback, "fail d1 d0, wait d1 d0, fail d0 d0, wait d0 d1, pass d0 d0, fail d0 d0, wait d0 d1"},
		{"the owner notices last", failback, "fail d0 d1, fail d1 d1, wait d1 d1"},
		{"no failback", noFailback, "pin d1 d1, fail d1 d0, pass d1 d0, fail d0 d1, fail d1 d1, fail2 d1 d0, fail d1 d0, wait d1 d0"},
		{"no failback to an outage", failback, "fail d1 d0, outage d1 d0, fail d0 d0, wait d0 d0"},
		{"fewer failures win", failback, "fail d0 d1, fail d1 d1, fail2 d1 d0, fail d1 d0, wait d1 d1"},
		{"beside milder faults", failback, "degrade d0 d1, degrade d1 d1, fail d1 d0, pass d1 d1"},
		{"better than an outage", failback, "fail d0 d1, outage d1 d0"},
		{"all close", failback, "close d1 d0, close d0 -, pass d0 d0, close d0 -, pass d1 d1"},
		{"closed is the worst", failback, "drain d0 d1, close d1 d0"},
		{"a freeze keeps no closed director", failback, "freeze d0 d1, fail d1 d1, close d1 d0"},
		{"shared", nil, "fail d1 d0, fail d0 d0+d1, fail2 d0 d1, pass d0 d0, pass d1 d0+d1"},
		{"shared beside milder faults", nil, "degrade d0 d1, degrade d1 d0+d1, fail d1 d0, pass d1 d0+d1"},
		{"shared and closed", nil, "close d0 d1, close d1 -, pass d0 d0, kill d0 -, pass d1 d1"},
	} {
		t.Run(c.name, func(t *testing.T) {
			settledWorld(t, 2, faults{single: c.preference != nil, moves: true, preference: c.preference}).runFitnessSteps(t, c.steps)
		})
	}
}

func TestWithdrawnDirectorHandsOverWithoutAGap(t *testing.T) {
	for _, f := range []faults{{}, {majority: true}, {single: true, preference: &Preference{[]string{"d1"}, true}}} {
		w := settledWorld(t, 3, f)
		w.faults.plannedOnly = true
		fitnessActions["close"](w.nodes[1])
		w.settle(t, time.Second)
		if w.bucketCounts()[1] != 0 || w.longestGap > gapBound {
			t.Errorf("%+v: the buckets are %v, after a gap of %v", f, w.bucketCounts(), w.longestGap)
		}
	}
}

// delayedWorld returns three settled directors with a failback delay. d2 is preferred, then d1.
func delayedWorld(t *testing.T, seed uint64) *world {
	w := newWorld(seed, 3, faults{single: true, moves: true, preference: &Preference{[]string{"d2", "d1"}, true}, failbackDelay: simFailbackDelay})
	w.after(0, w.monitor)
	w.settle(t, 5*time.Second+simFailbackDelay)
	return w
}

func TestFailbackWaitsForTheDelay(t *testing.T) {
	for name, steps := range map[string]string{
		"after a start":            "kill d2 d1, start d2 d1, wait d2 d1, wait d2 d2",
		"after a recovery":         "fail d2 d1, pass d2 d1, wait d2 d1, wait d2 d2",
		"anew after a relapse":     "fail d2 d1, pass d2 d1, wait d2 d1, fail d2 d1, pass d2 d1, wait d2 d1, wait d2 d2",
		"not for a dead owner":     "fail d2 d1, pass d2 d1, kill d1 d2",
		"not for a less fit owner": "fail d2 d1, pass d2 d1, degrade d1 d2",
		"not for a move":           "fail d2 d1, pass d2 d1, pin d2 d2",
		"not after a reload":       "fail d2 d1, pass d2 d1, nodelay d2 d2",
		"after a common failure":   "fail d2 d1, fail d1 d0, wait d0 d0, wait d0 d0, fail d0 d0, wait d0 d0, wait d0 d2",
		"each for its own":         "fail d1 d2, fail d2 d0, pass d1 d0, wait d1 d0, pass d2 d0, wait d1 d1, wait d2 d2",
	} {
		t.Run(name, func(t *testing.T) { delayedWorld(t, 7).runFitnessSteps(t, steps) })
	}
}

func TestFailbackDelaySurvivesAChangeOfMaster(t *testing.T) {
	w := delayedWorld(t, 7)
	// The restarts make d0 the most senior director, and so the master.
	w.runFitnessSteps(t, "kill d1 d2, start d1 d2, kill d2 d1, start d2 d1, wait d2 d1")
	if s := w.nodes[1].core.Snapshot(w.nodes[1].localTime()); s.Master != "d0" || s.DelayedFailback != "d2" {
		t.Fatalf("the master is %s, and the failback to %q waits", s.Master, s.DelayedFailback)
	}
	w.runFitnessSteps(t, "kill d0 d1, wait d1 d2")
}

// The preferred director starts a moment after the other one, which may get the share first.
func TestColdStartDoesNotDelayThePreferredDirector(t *testing.T) {
	for lag, want := range map[time.Duration]string{0: "d1", simLease / 2: "d1", 3 * time.Second: "d0"} {
		w := newWorld(3, 2, faults{single: true, preference: &Preference{[]string{"d1"}, true}, failbackDelay: time.Hour})
		w.queue = nil
		w.at(0, w.nodes[0].start)
		w.at(lag, w.nodes[1].start)
		if w.settle(t, 8*time.Second); w.servingNames() != want {
			t.Errorf("%v later: %s serves, want %s", lag, w.servingNames(), want)
		}
	}
}

// After each random event one of the fittest directors serves. The share leaves an owner that is
// still among them only for a preferred director whose delay is over.
func TestRandomTrackerResultsAndFailbacks(t *testing.T) {
	const closed, dead = 3, 4
	unfitnessByAction := map[string]int{"pass": 0, "start": 0, "fail": 1, "fail2": 2, "close": closed, "kill": dead}
	seeds := uint64(2)
	if need.LongForm(t) {
		seeds = 30
	}
	for seed := range seeds {
		w, owner := delayedWorld(t, seed), 2
		var unfitness [3]int
		var fitSince [3]time.Duration
		for range 25 {
			i, action := w.IntN(3), []string{"pass", "pass", "pass", "pass", "fail", "fail2", "close", "kill"}[w.IntN(8)]
			if unfitness[i] == dead {
				action = "start"
			}
			fitnessActions[action](w.nodes[i])
			for j := range unfitness {
				if unfitness[j] > min(slices.Min(unfitness[:]), closed-1) {
					fitSince[j] = w.now
				}
			}
			unfitness[i] = unfitnessByAction[action]
			w.run(w.now + 3*time.Second)
			if w.servingNames() == "-" {
				// A failback may be in its short gap just now.
				w.run(w.now + gapBound)
			}
			best, next := slices.Min(unfitness[:]), slices.Index(w.bucketCounts(), simBuckets)
			switch {
			case best >= closed && next < 0:
			case best >= closed, next < 0, unfitness[next] != best:
				w.fail("%s serves", w.servingNames())
			case owner >= 0 && next != owner && unfitness[owner] == best && (next < owner || w.now-fitSince[next] < simFailbackDelay):
				w.fail("the share has left d%d", owner)
			}
			for j := next + 1; best < closed && j < 3; j++ {
				if unfitness[j] == best && w.now-fitSince[j] > simFailbackDelay+3*time.Second {
					w.fail("no failback to d%d", j)
				}
			}
			if owner = next; len(w.failures) > 0 {
				t.Fatalf("seed %d, after %s d%d with %v: %v\n%s", seed, action, i, unfitness, w.failures, w.dump())
			}
		}
	}
}

func TestPreferenceNamesDirectorsByAddress(t *testing.T) {
	for _, entry := range []string{"10.9.0.1", "10.9.0.1:7946"} {
		w := settledWorld(t, 3, faults{single: true, preference: &Preference{[]string{"10.9.0.11", entry, "d2"}, true}})
		addrByNode := map[NodeID]string{}
		for i, n := range w.nodes {
			addrByNode[n.id()] = fmt.Sprint("10.9.0.", i)
			n.core.cfg.AddrOf = func(id NodeID) string { return addrByNode[id] }
		}
		w.runFitnessSteps(t, "pass d0 d1, kill d1 d2")
	}
}
