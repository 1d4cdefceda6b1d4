package main

import (
	"net"
	"testing"
	"time"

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
