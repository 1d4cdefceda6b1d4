package core

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"saru/health"
)

func databases(servers int) *health.Config {
	file := farm(1, servers)
	file.Services[0].HasOnePrimary = true
	return file
}

// setPrimaries makes the check pass on exactly these servers.
func (w *world) setPrimaries(primaries ...int) {
	for i := range w.directors[0].config.Services[0].Servers {
		w.dead[server(0, i)] = !slices.Contains(primaries, i)
	}
}

// forEachDatabaseCluster runs a test on clusters whose clients are with the first of two servers.
func forEachDatabaseCluster(t *testing.T, sizes []int, test func(w *world)) {
	for seed := range uint64(16) {
		for _, n := range sizes {
			t.Run(fmt.Sprintf("%d directors, seed %d", n, seed), func(t *testing.T) {
				w := newWorld(t, seed, n, databases(2))
				// Both have passed from the start, and neither had the clients.
				w.expectWeights(0, "[0 0]")
				w.expectSecondPrimaries(2)
				w.setPrimaries(0)
				w.expectWeights(5*second, "[1 0]")
				w.run(second + w.randomDuration(second))
				test(w)
			})
		}
	}
}

func (d *director) countSecondPrimaries() (count int) {
	for _, row := range d.kernel[0].Rows {
		if row.Reason == health.SecondPrimary {
			count++
		}
	}
	return count
}

func (w *world) expectSecondPrimaries(want int) {
	w.Helper()
	for _, d := range w.running() {
		if got := d.countSecondPrimaries(); got != want {
			w.Fatalf("at %v, %s has %d second primaries, want %d: %v", w.now, d.Name, got, want, d.kernel[0].Rows)
		}
	}
}

func (w *world) addSecondPrimary() {
	w.Helper()
	w.forbidOtherWeights("[1 0]", w.directors...)
	w.setPrimaries(0, 1)
	w.run(5 * second)
	w.expectSecondPrimaries(1)
}

// expectSecondStaysOut lets the first server die.
func (w *world) expectSecondStaysOut() {
	w.Helper()
	w.onTable = nil
	w.setPrimaries(1)
	w.expectWeights(5*second, "[0 0]")
	w.forbidOtherWeights("[0 0]", w.directors...)
	w.run(20 * second)
	w.onTable = nil
}

func (w *world) reboot(d *director) {
	d.stop()
	d.kernel, d.savedOrders, d.savedChoices = nil, nil, nil
	w.start(d)
}

func TestSwitchoverIsFollowedAndMakesNoSecondPrimary(t *testing.T) {
	forEachDatabaseCluster(t, []int{1, 2, 3}, func(w *world) {
		w.onTable = func(*director) { w.expectSecondPrimaries(0) }
		for i := range 6 {
			w.setPrimaries(1 - i%2)
			w.expectWeights(3500*time.Millisecond, []string{"[0 1]", "[1 0]"}[i%2])
			w.run(w.randomDuration(2 * second))
		}
	})
}

// expectOnlyInKernel wants one server in each table, or none for a negative index.
func (w *world) expectOnlyInKernel(index int) {
	w.Helper()
	for _, d := range w.running() {
		for i, row := range d.kernel[0].Rows {
			if row.Absent == (i == index) {
				w.Fatalf("at %v, %s has %v, want only the server %d", w.now, d.Name, d.kernel[0].Rows, index)
			}
		}
	}
}

func TestOnlyTheLatestPrimaryKeepsItsConnectionsWhileNoServerPasses(t *testing.T) {
	forEachDatabaseCluster(t, []int{1, 3}, func(w *world) {
		for latest, weights := range []string{"[1 0]", "[0 1]"} {
			w.setPrimaries(latest)
			w.expectWeights(5*second, weights)
			w.onTable = func(*director) { w.expectOnlyInKernel(latest) }
			w.setPrimaries()
			w.expectWeights(5*second, "[0 0]")
			w.run(5 * second)

			d := w.directors[0]
			d.stop()
			d.savedChoices = nil
			w.start(d)
			w.run(5 * second)
			w.onTable = nil
			if len(w.directors) > 1 {
				w.reboot(d)
				w.run(5 * second)
			}
			w.expectOnlyInKernel(latest)
		}
		w.giveOrder(w.directors[0], forceDown, health.Selector{Server: server(0, 1)})
		w.run(second)
		w.expectOnlyInKernel(-1)
	})
}

func TestFullPrimaryKeepsItsClientsUntilItFails(t *testing.T) {
	forEachDatabaseCluster(t, []int{1, 2, 3}, func(w *world) {
		w.forbidOtherWeights("[1 0]", w.directors...)
		w.full = []netip.AddrPort{server(0, 0), server(0, 1)}
		w.run(20 * second)
		if problem := w.directors[0].Status().UnrunnableChecksProblem; !strings.Contains(problem, "too many clients") {
			w.Errorf("the problem is %q", problem)
		}

		// The other server is promoted while the first is still full.
		w.full = w.full[:1]
		w.setPrimaries(1)
		w.run(10 * second)

		w.onTable = nil
		w.full = nil
		w.expectWeights(5*second, "[0 1]")
	})
}

func TestFullServerLeavesServiceWithoutPrimary(t *testing.T) {
	w := newWorld(t, 1, 2, farm(1, 2))
	w.full = []netip.AddrPort{server(0, 0)}
	w.expectWeights(5*second, "[0 1]")
}

func TestSecondPrimaryGetsClientsOnlyAfterItHasFailed(t *testing.T) {
	forEachDatabaseCluster(t, []int{1, 2, 3}, func(w *world) {
		w.addSecondPrimary()
		w.expectSecondStaysOut()
		w.setPrimaries(0, 1)
		w.expectWeights(4*second, "[1 0]")
		w.expectSecondStaysOut()
		w.setPrimaries()
		w.run(4 * second)
		w.setPrimaries(1)
		w.expectWeights(4*second, "[0 1]")
	})
}

func TestForcedPrimaryKeepsTheClientsAfterTheOrder(t *testing.T) {
	forEachDatabaseCluster(t, []int{1, 3}, func(w *world) {
		w.addSecondPrimary()
		w.onTable = nil
		w.giveOrder(w.directors[0], forceUp, health.Selector{Server: server(0, 1)})
		w.giveOrder(w.directors[0], unforce, health.Selector{Server: server(0, 1)})
		w.expectWeights(second, "[0 1]")
		w.run(10 * second)
		w.expectWeights(0, "[0 1]")
		w.expectSecondPrimaries(1)
	})
}

func TestChoiceSurvivesRestartsReloadsAndReboots(t *testing.T) {
	forEachDatabaseCluster(t, []int{1, 2, 3}, func(w *world) {
		w.addSecondPrimary()
		for _, d := range w.directors[1:] {
			w.reboot(d)
		}
		w.run(5 * second)
		changed := rewriteConfig(databases(2), func(_ *netip.AddrPort, c *health.Check) { c.Rise = 1 })
		for _, d := range w.directors {
			d.config = changed
			w.deliverInput(d, func(time.Time) { w.configure(d) })
		}
		w.run(5 * second)
		w.expectSecondStaysOut()
		for _, d := range w.directors {
			d.stop()
		}
		w.forbidOtherWeights("[0 0]", w.directors...)
		for _, d := range w.directors {
			w.start(d)
			w.run(5 * second)
		}
	})
}

func TestPrimaryInTheKernelIsAdopted(t *testing.T) {
	forEachDatabaseCluster(t, []int{1, 2}, func(w *world) {
		w.addSecondPrimary()
		for _, d := range w.directors {
			d.stop()
			d.savedChoices = nil
		}
		for _, d := range w.directors {
			w.start(d)
		}
		w.run(10 * second)
		w.expectSecondPrimaries(1)
	})
}

// The old primary passes again when the director returns, which last knew it as the only one.
func TestReturningDirectorFollowsTheNewPrimary(t *testing.T) {
	for name, setAway := range map[string]func(w *world, d *director, isAway bool){
		"stopped": func(w *world, d *director, isAway bool) {
			if isAway {
				d.stop()
			} else {
				w.start(d)
			}
		},
		"frozen": func(w *world, d *director, isAway bool) {
			d.frozen = isAway
			w.tick(d)
		},
		"cut off": func(_ *world, d *director, isAway bool) {
			d.side, d.misses = 0, nil
			if isAway {
				d.side, d.misses = 1, allServers
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			forEachDatabaseCluster(t, []int{2, 3}, func(w *world) {
				setAway(w, w.directors[0], true)
				w.setPrimaries(1)
				w.run(10 * second)
				w.forbidOtherWeights("[0 1]", w.directors[1:]...)
				w.setPrimaries(0, 1)
				w.run(10 * second)
				setAway(w, w.directors[0], false)
				w.expectWeights(3*second, "[0 1]")
				w.run(10 * second)
				w.expectSecondPrimaries(1)
			})
		})
	}
}

// A director that returns may get the choice before the verdicts on which it rests.
func TestChoiceThatArrivesBeforeItsVerdictsIsNotUndone(t *testing.T) {
	forEachDatabaseCluster(t, []int{2}, func(w *world) {
		d, other := w.directors[0], w.directors[1]
		d.frozen = true
		w.setPrimaries(1)
		w.run(10 * second)
		key := other.services[0].quorumKey
		d.storeRecord(*other.store.records[key])
		d.Table(w.clock(d))
		if got := d.Choices()[0].Primary; got != server(0, 1) {
			w.Errorf("the director has gone back to %v", got)
		}
	})
}

func TestNewPrimaryDoesNotWaitForTheNextRegularRunOfItsRival(t *testing.T) {
	file := rewriteConfig(databases(2), func(_ *netip.AddrPort, c *health.Check) { c.Interval, c.Rise = time.Minute, 1 })
	w := newWorld(t, 1, 1, file)
	w.setPrimaries()
	w.run(5 * time.Minute)
	w.setPrimaries(1)
	w.runCheck(w.directors[0], file.Probes[1], false)
	w.expectWeights(100*time.Millisecond, "[0 1]")
}

func TestOneDirectorsTroubleMovesNoClientsOfTheOthers(t *testing.T) {
	for name, harm := range map[string]func(*director){
		"it misses the primary":      func(d *director) { d.misses = onlyServer(server(0, 0)) },
		"it misses the second":       func(d *director) { d.misses = onlyServer(server(0, 1)) },
		"it is cut off":              func(d *director) { d.side, d.misses = 1, allServers },
		"it reaches only the first":  func(d *director) { d.side, d.misses = 1, onlyServer(server(0, 1)) },
		"it reaches only the second": func(d *director) { d.side, d.misses = 1, onlyServer(server(0, 0)) },
	} {
		t.Run(name, func(t *testing.T) {
			forEachDatabaseCluster(t, []int{2, 3}, func(w *world) {
				w.addSecondPrimary()
				w.forbidOtherWeights("[1 0]", w.directors[1:]...)
				harm(w.directors[0])
				w.run(20 * second)
				w.heal()
				w.run(10 * second)
				w.expectWeights(0, "[1 0]")
				w.expectSecondStaysOut()
			})
		})
	}
}

func TestPauseOfTheNetworkLeavesTheClientsWithTheirPrimary(t *testing.T) {
	forEachDatabaseCluster(t, []int{2, 3}, func(w *world) {
		w.addSecondPrimary()
		w.onTable = func(d *director) {
			if d.weights() == "[0 1]" {
				w.Fatalf("at %v, %s uses the second primary", w.now, d.Name)
			}
		}
		for i, d := range w.directors {
			d.side, d.misses = i, allServers
		}
		w.expectWeights(6*second, "[0 0]")
		w.run(w.randomDuration(5 * second))
		w.heal()
		w.expectWeights(6*second, "[1 0]")
	})
}

func TestLoneDirectorKeepsNoFailedPrimary(t *testing.T) {
	for _, isSilent := range []bool{false, true} {
		forEachDatabaseCluster(t, []int{2}, func(w *world) {
			w.directors[1].stop()
			w.run(2 * second)
			w.setPrimaries()
			if isSilent {
				w.directors[0].misses = allServers
			}
			w.expectWeights(5*second, "[0 0]")
		})
	}
}

func TestDirectorsAgreeOnOnePrimaryAfterRandomFaults(t *testing.T) {
	for seed := range uint64(60) {
		w := newWorld(t, seed, 1+int(seed%4), databases(3))
		w.loss = 0.05 * float64(seed%3)
		w.onTable = func(d *director) {
			if strings.Count(d.weights(), "1") > 1 {
				t.Fatalf("seed %d: at %v, %s has the weights %s", seed, w.now, d.Name, d.weights())
			}
		}
		for range 20 {
			switch d := w.directors[w.IntN(len(w.directors))]; w.IntN(7) {
			case 0:
				d.side = w.IntN(2)
			case 1:
				d.misses = onlyServer(server(0, w.IntN(4)))
			case 2:
				w.reboot(d)
			case 3:
				d.frozen = !d.frozen
				w.tick(d)
			default:
				w.setPrimaries(w.IntN(4), w.IntN(6))
			}
			w.run(w.randomDuration(6 * second))
		}
		w.heal()
		w.run(15 * second)
		if weights := slices.Compact(w.allWeights()); len(weights) != 1 {
			t.Fatalf("seed %d: the weights are %v", seed, weights)
		}
		w.setPrimaries()
		w.run(6 * second)
		w.setPrimaries(2)
		w.expectWeights(5*second, "[0 0 1]")
	}
}

func TestPrimaryChangesTheDigest(t *testing.T) {
	if ConfigDigest(databases(2)) == ConfigDigest(farm(1, 2)) {
		t.Error("directors with and without the key would count as configured alike")
	}
}
