package main

import (
	"net"
	"testing"
	"time"

	"saru/test/need"
)

// servedByAll waits until the client sends to mac, and checks that every director answers.
func (l *modeLab) servedByAll(mac string) {
	l.Helper()
	l.until("all share", l.shared(len(l.nodes)))
	for _, vip := range []string{vip4, vip6} {
		l.learns(l.host, vip, mac)
		by := map[string]int{}
		for range 60 {
			for name := range l.answers(l.host, "tcp", "", net.JoinHostPort(vip, "80"), 0, 0) {
				by[name]++
			}
		}
		if len(by) != len(l.nodes) {
			l.Errorf("%s at %s is answered by %v, want all", vip, mac, by)
		}
	}
}

// The directors use flooding only while it reaches all of them, and all are in mode auto.
func TestAuto(t *testing.T) {
	need.Target(t, "test-modes", need.CountedClock)
	skipShort(t)
	l := newModeLab(t, 3, "mode = 'auto'")
	d1, d2, d3 := l.nodes[0], l.nodes[1], l.nodes[2]
	agree := func(mode string) {
		t.Helper()
		for _, n := range l.nodes {
			n.shows("auto, using " + mode)
		}
	}
	d1.start()
	l.until("the master serves", l.shared(1))
	d2.start()
	d3.start()
	agree("forward")
	l.servedByAll(d1.macOf("eth0"))
	stop := l.traffic()
	defer stop()

	mark := time.Now()
	l.flood("on", l.nodes...)
	agree("flood")
	l.servedByAll(sharedMAC.String())
	l.report("the switch floods", mark)

	mark = time.Now()
	l.flood("off", d2)
	agree("forward")
	d3.shows("flooding does not work for d2")
	l.servedByAll(d1.macOf("eth0"))
	l.report("it floods to two of three", mark)
	l.noStrangers()

	l.leave(d3)
	d3.editOwn("'auto'", "'forward'")
	d3.start()
	l.until("mode forward works beside auto", l.shared(3))
	l.flood("on", d2)
	d2.shows("no flooded frames arrive from d3")
	l.servedByAll(d1.macOf("eth0"))
	stop()
	l.neverTwice()
}
