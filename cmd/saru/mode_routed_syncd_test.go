package main

import (
	"testing"
	"time"
)

// startWithStubSyncds starts all directors, each with a syncd, and waits until they are ready.
func (l *routedLab) startWithStubSyncds() (all []*stubSyncd) {
	for _, n := range l.nodes {
		all = append(all, n.startStubSyncd())
	}
	l.startReady()
	return all
}

func TestDirectorWithCutOffSyncdLosesPreferredRoute(t *testing.T) {
	skipShort(t)
	l := newRoutedLab(t, 2, "")
	d1, d2, syncd := l.nodes[0], l.nodes[1], l.startWithStubSyncds()[0]
	syncd.hearsNoPeer.Store(true)
	d1.awaitRoutes("", routedVIP)
	d2.awaitRoutedProblem("syncd hears none of the other directors")
	syncd.hearsNoPeer.Store(false)
	d1.awaitRoutes(routedVIP, routedVIP)

	syncd.hearsNoPeer.Store(true)
	d1.awaitRoutes("", routedVIP)
	d2.kill()
	d1.awaitRoutes(routedVIP, routedVIP)
}

func TestCutOffSyncdCostsNoRouteUnlessAnotherIsBetter(t *testing.T) {
	skipShort(t)
	t.Parallel()
	for name, befall := range map[string]func(*node, *stubSyncd){
		"the other director dies": func(n *node, _ *stubSyncd) { n.kill() },
		"the other syncd hangs":   func(_ *node, s *stubSyncd) { s.hangs.Store(true) },
		"both are cut off":        func(_ *node, s *stubSyncd) { s.hearsNoPeer.Store(true) },
	} {
		t.Run(name, func(t *testing.T) {
			l := newRoutedLab(t, 2, "route.last_resort = false")
			l.editConfig(`hold = "4s"`, `hold = "60s"`)
			syncds, listRemovals := l.startWithStubSyncds(), l.nodes[0].recordRemovals()
			befall(l.nodes[1], syncds[1])
			syncds[0].hearsNoPeer.Store(true)
			time.Sleep(12 * time.Second)
			if removed := listRemovals(); len(removed) > 0 {
				t.Errorf("d1 has withdrawn %v", removed)
			}
		})
	}
}

func TestCrashLoopDoesNotKeepRoutePreferred(t *testing.T) {
	skipShort(t)
	l := newRoutedLab(t, 1, "")
	d1, syncd := l.nodes[0], l.startWithStubSyncds()[0]
	syncd.hangs.Store(true)
	for deadline := time.Now().Add(20 * time.Second); d1.addressesOn("saru-fit") != ""; time.Sleep(1500 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("the route is still preferred")
		}
		d1.kill()
		d1.start()
	}
	syncd.hangs.Store(false)
	d1.awaitRoutes(routedVIP, routedVIP)
}
