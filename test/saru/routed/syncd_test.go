package main

import (
	"testing"
	"time"

	"saru/internal/saru/api"
	"saru/test/need"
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
	need.Long(t)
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
	need.Long(t)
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
	need.Long(t)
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

func TestDirectorWithoutConnectionsIsNotElectedAtItsStart(t *testing.T) {
	need.Long(t)
	l := newRoutedLab(t, 2, `prefer = ["d1", "d2"]`)
	d1, d2 := l.nodes[0], l.nodes[1]
	syncd := d1.startStubSyncd()
	d2.startStubSyncd()
	d2.start()
	d2.awaitRouted("is elected", func(st *api.Status) bool { return st.Share.Owner == "d2" && st.Share.Route.IsPreferred })
	syncd.hearsNoPeer.Store(true)
	d1.start()
	d1.awaitRouteState("joining", "syncd hears none")
	time.Sleep(10 * time.Second)
	if st, err := d2.status(); err != nil || st.Share.Owner != "d2" {
		t.Fatalf("the floating address has left d2 (%v)", err)
	}
	syncd.hearsNoPeer.Store(false)
	d2.awaitRouted("hands over to d1", func(st *api.Status) bool { return st.Share.Owner == "d1" })
}
