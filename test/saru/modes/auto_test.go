package main

import (
	"net"
	"strings"
	"testing"
	"time"

	"saru/internal/saru/api"
	"saru/test/need"
)

// checkServedByAll waits until the client sends to mac, and checks that every director
// answers.
func (l *modeLab) checkServedByAll(mac string) {
	l.Helper()
	l.awaitBuckets("all share", l.sharedBy(len(l.nodes)))
	for _, vip := range []string{vip4, vip6} {
		l.awaitNeighbourMAC(l.host, vip, mac)
		by := map[string]int{}
		for range 60 {
			for name := range l.countAnswers(l.host, "tcp", "", net.JoinHostPort(vip, "80"), 0, 0) {
				by[name]++
			}
		}
		if len(by) != len(l.nodes) {
			l.Errorf("%s at %s is answered by %v, want all", vip, mac, by)
		}
	}
}

// The directors use flooding only while it reaches all of them, and all are in mode auto.
func TestAutoModeFloodsOnlyWhileFloodingReachesAllDirectors(t *testing.T) {
	need.Target(t, "test-modes", need.CountedClock)
	need.Long(t)
	l := newModeLab(t, 3, "mode = 'auto'")
	d1, d2, d3 := l.nodes[0], l.nodes[1], l.nodes[2]
	agree := func(mode string) {
		t.Helper()
		for _, n := range l.nodes {
			n.await(usesMode(mode))
		}
	}
	d1.start()
	l.awaitBuckets("the master serves", l.sharedBy(1))
	d2.start()
	d3.start()
	agree("forward")
	l.checkServedByAll(d1.macOf("eth0"))
	stop := l.startTraffic()
	defer stop()

	mark := time.Now()
	l.setFlooding("on", l.nodes...)
	agree("flood")
	l.checkServedByAll(sharedMAC.String())
	l.logTraffic("the switch floods", mark)

	mark = time.Now()
	l.setFlooding("off", d2)
	agree("forward")
	d3.awaitStatusText("flooding does not work for d2")
	l.checkServedByAll(d1.macOf("eth0"))
	l.logTraffic("it floods to two of three", mark)
	l.checkNoLANFaults()

	l.stopCleanly(d3)
	d3.editOwnConfig("'auto'", "'forward'")
	d3.start()
	l.awaitBuckets("mode forward works beside auto", l.sharedBy(3))
	l.setFlooding("on", d2)
	d2.awaitStatusText("no flooded frames arrive from d3")
	l.checkServedByAll(d1.macOf("eth0"))
	stop()
	l.checkNoDuplicates()
}

// These match what libvirt's filter no-arp-mac-spoofing drops, and its equivalent for IPv6.
const (
	arpWithSharedMAC           = "arp saddr ether 02:00:5e:00:01:01"
	advertisementWithSharedMAC = "icmpv6 type nd-neighbor-advert @th,208,48 0x02005e000101"
)

// startFloodingPair starts two directors behind a switch that floods. d1 becomes the master.
func (l *modeLab) startFloodingPair() {
	l.setFlooding("on", l.nodes...)
	l.nodes[0].start()
	l.awaitBuckets("the master serves", l.sharedBy(1))
	l.nodes[1].start()
}

func forwardsBecause(reason string) statusCondition {
	return func(st *api.Status) bool { return strings.Contains(st.Share.NoFloodingReason, reason) }
}

// A filter on the other director's port counts too, because that director may become the master.
func TestAutoModeNeverFloodsWhereSharedMACCannotBeAnnounced(t *testing.T) {
	for name, c := range map[string]struct {
		match    string
		filtered int
	}{
		"ARP of the master":           {arpWithSharedMAC, 0},
		"advertisements of the other": {advertisementWithSharedMAC, 1},
	} {
		t.Run(name, func(t *testing.T) {
			l := newModeLab(t, 2, "mode = 'auto'")
			l.dropAtSwitch("ingress", c.match, l.nodes[c.filtered])
			l.startFloodingPair()
			l.nodes[1-c.filtered].await(forwardsBecause("in which " + l.nodes[c.filtered].name + " names the shared MAC"))
			l.checkServedByAll(l.nodes[0].macOf("eth0"))
			for _, n := range l.nodes {
				if n.countLogText("using mode flood") > 0 {
					t.Errorf("%s has used flooding", n.name)
				}
			}
		})
	}
}

func TestAutoModeFollowsARPFilterThatComesAndGoes(t *testing.T) {
	need.Long(t)
	l := newModeLab(t, 2, "mode = 'auto'")
	d1 := l.nodes[0]
	// A filter of source MACs is no obstacle, since no frame comes from the shared MAC.
	l.dropAtSwitch("ingress", "ether saddr "+sharedMAC.String(), l.nodes...)
	l.startFloodingPair()
	d1.await(usesMode("flood"))
	l.dropAtSwitch("ingress", arpWithSharedMAC, l.nodes...)
	d1.await(usesMode("forward"))
	l.checkServedByAll(d1.macOf("eth0"))
	l.stopDropping()
	d1.await(usesMode("flood"))
	l.checkServedByAll(sharedMAC.String())
}

func TestFloodModeBehindARPFilterAdvisesModeForward(t *testing.T) {
	need.Long(t)
	l := newModeLab(t, 2, "mode = 'flood'")
	l.dropAtSwitch("ingress", arpWithSharedMAC, l.nodes...)
	l.startFloodingPair()
	l.nodes[0].await(hasProblem("arp", "d2"))
	out, _ := l.nodes[0].saru("health")
	if out = unwrap(out); !strings.Contains(out, `share.mode = "forward"`) || strings.Contains(out, "probes are accepted") {
		t.Errorf("saru health says: %s", out)
	}
}
