package main

import (
	"strings"
	"testing"
	"time"

	"saru/test/need"
)

// startPairBesideRouter returns a routerLab whose directors can check their links, with d1 as the owner.
func startPairBesideRouter(t *testing.T) *routerLab {
	need.Long(t)
	need.Native(t)
	l := newRouterLab(t, "")
	for _, n := range l.nodes {
		l.run(n.ns, "ip route add default via 10.9.0.9")
	}
	l.startEach()
	l.checkOwner(l.nodes[0])
	l.nodes[0].await(hasStandby("d2"))
	return l
}

// misleadFarHost gives the far host the MAC of the standby d2.
func (l *routerLab) misleadFarHost() {
	l.run(l.far, "ip neigh replace "+farVIP4+" nud stale dev eth0 lladdr "+l.nodes[1].macOf("eth1"))
}

// predictAnnouncement returns when d1 will next announce its addresses, which is at least 3 s from now.
// The pauses between announcements double.
func (l *routerLab) predictAnnouncement() time.Time {
	var last time.Time
	var pause time.Duration
	for pause < 1500*time.Millisecond {
		l.misleadFarHost()
		l.awaitNeighbourMAC(l.far, farVIP4, l.nodes[0].macOf("eth1"))
		if !last.IsZero() {
			pause = time.Since(last)
		}
		last = time.Now()
	}
	return last.Add(min(2*pause, 30*time.Second))
}

// An owner whose link has died silently keeps the share at first, since its partner may be dead. Its
// other interfaces still work, so an announcement there would draw the hosts away from the new owner.
func TestOwnerThatHearsNothingAnnouncesNothing(t *testing.T) {
	l := startPairBesideRouter(t)
	newMAC := l.nodes[1].macOf("eth1")
	due := l.predictAnnouncement()
	time.Sleep(time.Until(due) - 1600*time.Millisecond)
	l.run(l.switchNS, "ip link set d1 nomaster")
	l.awaitNeighbourMAC(l.far, farVIP4, newMAC)
	for ; time.Since(due) < 2*time.Second; time.Sleep(20 * time.Millisecond) {
		if entry := l.run(l.far, "ip neigh show "+farVIP4); !strings.Contains(entry, newMAC) {
			t.Fatalf("the host has left the new owner: %s", entry)
		}
	}

	l.run(l.switchNS, "ip link set d1 master br0")
	l.checkOwner(l.nodes[0])
}

// Both would answer the hosts of the LAN that still works.
func TestCutOffOwnerClosesWhenItSeesItsSuccessorOnAnotherLAN(t *testing.T) {
	l := startPairBesideRouter(t)
	// The router is asked once a second.
	time.Sleep(3 * time.Second)
	l.run(l.switchNS, "ip link set d1 nomaster")
	l.nodes[1].await(isServedBy("d2"))
	l.nodes[0].await(hasState("joining"))
	l.run(l.switchNS, "ip link set d1 master br0")
	l.checkOwner(l.nodes[0])
}

func TestAnnouncementIsMadeUpForAfterPauseOfLAN(t *testing.T) {
	l := startPairBesideRouter(t)
	due := l.predictAnnouncement()
	time.Sleep(time.Until(due) - 1200*time.Millisecond)
	l.misleadFarHost()
	for _, n := range l.nodes {
		l.run(l.switchNS, "ip link set "+n.name+" nomaster")
	}
	time.Sleep(time.Until(due) + 500*time.Millisecond)
	for _, n := range l.nodes {
		l.run(l.switchNS, "ip link set "+n.name+" master br0")
	}
	l.awaitNeighbourMAC(l.far, farVIP4, l.nodes[0].macOf("eth1"))
	// The next regular announcement comes after 6.4 s at the earliest.
	if late := time.Since(due); late > 5*time.Second {
		t.Errorf("the host was corrected %v after the announcement was due", late)
	}
}
