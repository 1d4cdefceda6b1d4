package membership

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"saru/test/lib/need"
)

// splitWorld returns a world in mode single without failback, in which one director is preferred.
func splitWorld(seed uint64, directors int, preferred string, pings bool) *world {
	w := newWorld(seed, directors, faults{single: true, cuts: true, moves: true, pings: pings, preference: &Preference{Order: []string{preferred}}})
	w.after(0, w.monitor)
	return w
}

// runWithClientsAt lets time pass, while clients reach only the given directors.
func (w *world) runWithClientsAt(d time.Duration, reached ...*simNode) {
	for end := w.now + d; w.now < end; w.run(w.now + time.Second) {
		for _, n := range reached {
			if open := n.kernel.admittedBuckets(w.now); !open.Empty() {
				n.call((*Core).NoteClientPackets)
			}
		}
	}
}

// healAndWantOwner ends the split, and checks that the owner on one side never lets go.
func (w *world) healAndWantOwner(t *testing.T, side ...*simNode) {
	t.Helper()
	var owner *simNode
	for _, n := range side {
		if w.bucketCounts()[n.index] > 0 {
			owner = n
		}
	}
	w.heal()
	w.recordFaultChange()
	for end := w.now + 4*time.Second; w.now < end; w.run(w.now + 5*time.Millisecond) {
		if owner == nil || w.bucketCounts()[owner.index] == 0 {
			t.Fatalf("the director that served the clients lost the share: %v\n%s", w.bucketCounts(), w.dump())
		}
	}
	w.settle(t, time.Second)
	want := make([]int, len(w.nodes))
	want[owner.index] = simBuckets
	w.wantBucketCounts(t, "after the split", want...)
}

func TestDirectorThatServedClientsKeepsShareAfterSplit(t *testing.T) {
	need.Slow(t)
	for _, c := range []struct {
		name                       string
		startsLate, clients, pings bool
	}{
		{"a start behind a blocked port", true, true, false},
		{"a start behind a blocked port, without clients", true, false, false},
		{"a director is cut off", false, true, false},
		{"a director is cut off, with ping nodes and without clients", false, false, true},
	} {
		for variant := range 12 {
			directors, cutOff, preferred := 2+variant%2, variant/2%2, fmt.Sprint("d", variant/4%2)
			t.Run(fmt.Sprintf("%s/d%d of %d, prefer %s", c.name, cutOff, directors, preferred), func(t *testing.T) {
				w := splitWorld(uint64(variant), directors, preferred, c.pings)
				lone := w.nodes[cutOff]
				var others, reached []*simNode
				for _, n := range w.nodes {
					if n != lone {
						others = append(others, n)
					}
				}
				if c.clients {
					reached = others
				}
				w.runWithClientsAt(4*time.Second, w.nodes...)
				if c.startsLate {
					lone.kill()
					w.runWithClientsAt(3*time.Second, reached...)
				}
				for _, n := range others {
					w.setCut(lone, n, true)
				}
				w.recordFaultChange()
				if lone.pingNodes = 0; c.startsLate {
					lone.start()
				}
				w.runWithClientsAt(6*time.Second, reached...)
				lone.pingNodes = 2
				w.healAndWantOwner(t, others...)
			})
		}
	}
}

// The former owner's standing is still the better one, but it loses the conflict for its poor link.
// Without failback, or under a freeze, the share must then stay with the winner.
func TestSuccessorKeepsShareAfterShortSilenceOfOwnersLink(t *testing.T) {
	for seed := range uint64(24) {
		isFrozen := seed%2 == 1
		t.Run(fmt.Sprintf("seed %d, frozen %v", seed, isFrozen), func(t *testing.T) {
			w, owner, standby := pairWithRouter(t, seed)
			for _, n := range w.nodes {
				n.call(func(c *Core, now time.Duration) {
					c.SetPreference(now, Preference{Order: []string{owner.name}, Failback: isFrozen})
				})
			}
			owner.call(func(c *Core, now time.Duration) { c.Freeze(now, isFrozen) })
			w.runWithClientsAt(4*time.Second, w.nodes...)
			owner.inbound.loss, owner.outbound.loss = 1, 1
			w.run(w.now + w.randomDuration(2*simLease, 4*simLease))
			owner.inbound.loss, owner.outbound.loss = 0, 0
			w.healAndWantOwner(t, standby)
		})
	}
}

// Directors that start together on two sides of a split, and both get clients, have equal standings.
// The share must then stay with the one that wins their conflict by a later rule.
func TestSideWithRouterKeepsShareBetweenEqualStandings(t *testing.T) {
	for seed := range uint64(24) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			w := newWorld(seed, 2, faults{router: true, cuts: true, single: true, preference: &Preference{}})
			w.after(0, w.monitor)
			served, other := w.nodes[seed%2], w.nodes[1-seed%2]
			w.setCut(served, other, true)
			w.recordFaultChange()
			w.run(w.randomDuration(6*time.Second, 7*time.Second))
			other.missesRouter = true
			// Standings count whole seconds, so the split ends when the later owner's count has just risen.
			a, b := &served.core.standing.announced, &other.core.standing.announced
			for w.now < time.Minute && min(a.ownedSeconds, b.ownedSeconds) < 18 {
				served.call((*Core).NoteClientPackets)
				other.call((*Core).NoteClientPackets)
				w.run(w.now + simInterval)
			}
			if *a != *b {
				t.Fatalf("the standings differ: %+v and %+v", *a, *b)
			}
			other.missesRouter = false
			w.healAndWantOwner(t, served)
		})
	}
}

// The side with the clients has ended the pin. The master of the other side hears of that a moment
// after it hears of the director there.
func TestPinThatEndedDuringSplitMovesNothing(t *testing.T) {
	for seed := range uint64(24) {
		pinned, lone := int(seed%2), 2
		w := splitWorld(seed, 3, "d0", false)
		w.runWithClientsAt(4*time.Second, w.nodes...)
		w.nodes[0].call(func(c *Core, now time.Duration) { c.Pin(now, ID(fmt.Sprint("d", pinned))) })
		w.runWithClientsAt(4*time.Second, w.nodes...)
		w.cutOff(lone, 0, 1)
		w.recordFaultChange()
		w.runWithClientsAt(6*time.Second, w.nodes[lone])
		w.healAndWantOwner(t, w.nodes[lone])
	}
}

// The assignment that prevails may come from the side without the clients, and lack the owner's seat.
func TestFrozenOwnerKeepsShareAfterSplit(t *testing.T) {
	for seed := range uint64(24) {
		directors := 2 + int(seed%2)
		w := splitWorld(seed, directors, "d0", false)
		served := w.nodes[directors-1]
		w.runWithClientsAt(3*time.Second, w.nodes...)
		served.call(func(c *Core, now time.Duration) { c.Freeze(now, true) })
		w.runWithClientsAt(time.Second, w.nodes...)
		w.cutOff(served.index, []int{0, 1}[:directors-1]...)
		w.recordFaultChange()
		w.runWithClientsAt(6*time.Second, served)
		w.healAndWantOwner(t, served)
	}
}

// A standby that was cut off has ended the pin. It is then heard again, but stays deaf.
func TestDeafStandbyEndsNoPin(t *testing.T) {
	for seed := range uint64(8) {
		w := newWorld(seed, 3, faults{single: true, cuts: true, moves: true, preference: &Preference{Order: []string{"d0"}, Failback: true}})
		w.after(0, w.monitor)
		w.runWithClientsAt(3*time.Second, w.nodes...)
		w.nodes[0].call(func(c *Core, now time.Duration) { c.Pin(now, ID("d1")) })
		w.runWithClientsAt(3*time.Second, w.nodes...)
		w.cutOff(2, 0, 1)
		w.recordFaultChange()
		w.runWithClientsAt(4*time.Second, w.nodes[:2]...)
		w.heal()
		w.loseFrom(0, 2)
		w.loseFrom(1, 2)
		w.recordFaultChange()
		for end := w.now + 3*time.Second; w.now < end; w.run(w.now + 5*time.Millisecond) {
			if w.bucketCounts()[1] == 0 {
				t.Fatalf("seed %d: the pinned owner lost the share\n%s", seed, w.dump())
			}
		}
	}
}

// The caller reports packets that may be mere probes with an earlier time.
func TestOlderEvidenceOfClientsBeatsOnlyNone(t *testing.T) {
	const age = 3 * time.Second
	for _, loneHasClients := range []bool{true, false} {
		for lone := range 3 {
			w := splitWorld(uint64(lone), 3, "d0", false)
			w.runWithClientsAt(4*time.Second, w.nodes...)
			w.cutOff(lone, (lone+1)%3, (lone+2)%3)
			w.recordFaultChange()
			pair := []*simNode{w.nodes[(lone+1)%3], w.nodes[(lone+2)%3]}
			var reached []*simNode
			winners := pair
			if loneHasClients {
				reached = w.nodes[lone : lone+1]
				winners = reached
			}
			for range 6 {
				for _, n := range pair {
					n.call(func(c *Core, now time.Duration) { c.NoteClientPackets(now - age) })
				}
				w.runWithClientsAt(time.Second, reached...)
			}
			w.healAndWantOwner(t, winners...)
		}
	}
}

// While a drained director gives the share back, it has open buckets and no seat too.
func TestDrainedOwnerGivesShareBackUnderFreeze(t *testing.T) {
	for seed := range uint64(8) {
		w := splitWorld(seed, 2, "d0", false)
		w.run(3 * time.Second)
		w.setDrain(1, true)
		w.run(w.now + time.Second)
		w.nodes[0].call(func(c *Core, now time.Duration) { c.Freeze(now, true) })
		w.run(w.now + time.Second)
		w.nodes[0].setCarrier(false)
		w.recordFaultChange()
		w.run(w.now + 2*time.Second)
		w.wantBucketCounts(t, "as the last resort", 0, simBuckets)
		w.nodes[0].setCarrier(true)
		w.recordFaultChange()
		w.settle(t, 5*time.Second)
		w.wantBucketCounts(t, "after the repair", simBuckets, 0)
	}
}

// The first heartbeat of a machine that was paused still shows the buckets that it has lost.
func TestResumedOwnerTakesNothingBackUnderMajority(t *testing.T) {
	for _, frozen := range []bool{true, false} {
		for _, seed := range []uint64{1, 2, 11, 23, 35} {
			w := newWorld(seed, 3, faults{single: true, cuts: true, moves: true, majority: true, preference: &Preference{Order: []string{"d0"}}})
			w.after(0, w.monitor)
			w.runWithClientsAt(3*time.Second, w.nodes...)
			w.nodes[0].call(func(c *Core, now time.Duration) { c.Freeze(now, frozen) })
			w.runWithClientsAt(time.Second, w.nodes...)
			paused := slices.Index(w.bucketCounts(), simBuckets)
			others := slices.Delete(slices.Clone(w.nodes), paused, paused+1)

			w.nodes[paused].freezeMachine(time.Second + time.Duration(seed)*13*time.Millisecond)
			w.runWithClientsAt(time.Second, others...)
			successor := slices.IndexFunc(others, func(n *simNode) bool { return w.bucketCounts()[n.index] == simBuckets })
			if successor < 0 {
				t.Fatalf("frozen %v, seed %d: nobody replaced d%d: %v", frozen, seed, paused, w.bucketCounts())
			}

			w.runWithClientsAt(5*time.Second, others...)
			if counts := w.bucketCounts(); counts[others[successor].index] != simBuckets || len(w.failures) > 0 {
				t.Errorf("frozen %v, seed %d: %s had replaced d%d, and then the buckets are %v; failures %v", frozen, seed, others[successor].name, paused, counts, w.failures)
			}
		}
	}
}

// Two sites have two directors each, and both reach the witness. The link between the sites fails.
// The owner keeps its majority. The other site issues the higher epoch, and can open nothing.
func TestOwnerKeepsShareAfterSplitAroundWitness(t *testing.T) {
	need.Slow(t)
	for _, frozen := range []bool{true, false} {
		for seed := range uint64(4) {
			w := newWorld(seed, 4, faults{single: true, cuts: true, moves: true, majority: true, witnesses: 1, preference: &Preference{Order: []string{"d0"}}})
			w.after(0, w.monitor)
			directors := w.nodes[:4]
			w.runWithClientsAt(4*time.Second, directors...)
			w.nodes[0].call(func(c *Core, now time.Duration) { c.Freeze(now, frozen) })
			w.runWithClientsAt(time.Second, directors...)
			owner := slices.Index(w.bucketCounts(), simBuckets)

			// The master stays with the owner, so only the other site begins a new term.
			master := w.nodes[owner].core.Master()
			partner := slices.IndexFunc(directors, func(n *simNode) bool { return n.name == master })
			if partner == owner {
				partner = (owner + 1) % len(directors)
			}
			far := slices.DeleteFunc([]int{0, 1, 2, 3}, func(i int) bool { return i == owner || i == partner })
			w.cutOff(owner, far...)
			w.cutOff(partner, far...)
			w.recordFaultChange()
			w.runWithClientsAt(4*time.Second, w.nodes[owner])
			ownEpoch, _ := w.nodes[owner].core.currentEpoch()
			farEpoch, _ := w.nodes[far[0]].core.currentEpoch()
			if farEpoch.Compare(ownEpoch) <= 0 {
				t.Fatalf("frozen %v, seed %d: the far site's epoch %v is not above the owner's %v", frozen, seed, farEpoch, ownEpoch)
			}

			w.heal()
			w.recordFaultChange()
			w.runWithClientsAt(5*time.Second, directors...)
			if counts := w.bucketCounts(); counts[owner] != simBuckets || len(w.failures) > 0 {
				t.Errorf("frozen %v, seed %d: d%d served throughout the split, and then the buckets are %v; failures %v", frozen, seed, owner, counts, w.failures)
			}
		}
	}
}

// splitBesideRouter cuts the owner and a standby off from the third director, which it returns with
// the owner. Clients have reached the owner until then.
func splitBesideRouter(w *world) (owner, lone *simNode) {
	w.after(0, w.monitor)
	todays := slices.DeleteFunc(slices.Clone(w.nodes), func(n *simNode) bool { return n.release != nil })
	w.runWithClientsAt(6*time.Second, todays...)
	i := slices.Index(w.bucketCounts(), simBuckets)
	owner, lone = w.nodes[i], w.nodes[(i+1)%3]
	w.cutOff(lone.index, i, (i+2)%3)
	w.recordFaultChange()
	return owner, lone
}

func routerWorld(seed uint64) *world {
	return newWorld(seed, 3, faults{router: true, cuts: true, single: true, preference: &Preference{}})
}

// setMissesRouter applies to all directors but except, which may be nil.
func (w *world) setMissesRouter(misses bool, except *simNode) {
	for _, n := range w.nodes {
		n.missesRouter = misses && n != except
	}
}

// runWithProbesAt lets time pass, while the owner gets only its standby's probes.
func (w *world) runWithProbesAt(d time.Duration, owner *simNode) {
	for end := w.now + d; w.now < end; w.run(w.now + time.Second) {
		owner.call(func(c *Core, now time.Duration) { c.NoteClientPackets(now - 3*time.Second) })
	}
}

// healWithRouter lets the router answer a moment before the directors hear each other.
func (w *world) healWithRouter(t *testing.T, wantedOwner *simNode) {
	t.Helper()
	w.setMissesRouter(false, nil)
	w.run(w.now + w.randomDuration(0, 2*simLease))
	w.healAndWantOwner(t, wantedOwner)
}

func TestSideWithRouterKeepsShareAfterShortOrQuietSplit(t *testing.T) {
	for name, c := range map[string]struct{ withClients, quiet time.Duration }{
		"short":               {time.Second, 0},
		"the clients pause":   {2 * time.Second, 8 * time.Second},
		"without any clients": {0, 8 * time.Second},
	} {
		for seed := range uint64(6) {
			t.Run(fmt.Sprintf("%s, seed %d", name, seed), func(t *testing.T) {
				w := routerWorld(seed)
				owner, lone := splitBesideRouter(w)
				w.setMissesRouter(true, lone)
				w.runWithProbesAt(time.Second, owner)
				w.runWithClientsAt(c.withClients, lone)
				w.runWithProbesAt(c.quiet, owner)
				w.healWithRouter(t, lone)
			})
		}
	}
}

// The clients are on the LAN, and answer no link check.
func TestSideWithClientsKeepsShareWithoutRouter(t *testing.T) {
	for seed := range uint64(12) {
		w := routerWorld(seed)
		owner, lone := splitBesideRouter(w)
		w.runWithClientsAt(2*time.Second, owner)
		w.setMissesRouter(true, lone)
		w.runWithClientsAt(6*time.Second, owner)
		w.runWithProbesAt(time.Duration(seed%2)*8*time.Second, owner)
		w.healWithRouter(t, owner)
	}
}

func TestRouterThatAllHaveLostDecidesNoConflict(t *testing.T) {
	for seed := range uint64(12) {
		w := routerWorld(seed)
		owner, lone := splitBesideRouter(w)
		served := []*simNode{owner, lone}[seed%2]
		w.runWithClientsAt(6*time.Second, served)
		w.setMissesRouter(true, nil)
		w.run(w.now + 8*time.Second)
		w.healWithRouter(t, served)
	}
}
