package main

import "testing"

// The reports still arrive by gossip, and say that d2 is ready.
func TestRoutedDirectorThatHearsNoHeartbeatsIsNamed(t *testing.T) {
	l := newRoutedLab(t, 2, "")
	d1, d2 := l.nodes[0], l.nodes[1]
	l.startReady()
	// 17 is UDP. ip knows the name only where /etc/protocols is installed.
	const rule = "ip rule %s to %s ipproto 17 dport 7947 blackhole"
	l.script(l.switchNS, rule, "add", d2.addr)
	d1.await(hasProblem("director_cut_off", "d2"))
	d2.awaitRouteState("ready", "")
	l.script(l.switchNS, rule, "del", d2.addr)
	d1.await(isHealthy, directorsServe(2, 2))
}
