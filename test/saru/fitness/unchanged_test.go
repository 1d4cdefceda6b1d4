package main

import (
	"net"
	"testing"
	"time"

	"saru/internal/saru/verdict"
	"saru/test/need"
)

// The installations of this file work under 0.3.0, and must stay healthy.

// d2 reaches all clients by routes of their own, and has never had a default route.
func TestDirectorThatNeverNeededDefaultRouteKeepsClients(t *testing.T) {
	need.Long(t)
	t.Parallel()
	l := newRemoteClientLab(t, 2, "mode = 'flood'")
	l.must(l.nodes[1].sh("ip route del default; ip route add 198.51.100.0/24 via 10.9.0.9"))
	l.startEach()
	time.Sleep(pastLingering)
	l.checkVerdictStays(3*time.Second, verdict.Healthy)
	l.awaitRemoteClientsServedBy("d1", "d2")
}

func TestDirectorThatServesWithoutListenerKeepsClients(t *testing.T) {
	need.Long(t)
	t.Parallel()
	l := newKeepLab(t, 2, "flood", "probe_ports = [8080]")
	d1, d2 := l.nodes[0], l.nodes[1]
	l.serveInContainer(d1)
	l.serveInGo(d2.ns, d2.name)
	d1.start()
	l.awaitBuckets("d1 serves", l.sharedBy(1))
	l.hold(d1)
	d2.start()
	time.Sleep(pastLingering)
	l.checkVerdictStays(3*time.Second, verdict.Healthy)
	l.hold(d1, d2)
}

// Clients call port 7000. Only d1 also has an administrator's web page.
func TestUnrelatedListenerOfOneDirectorIsNotMissedOnOther(t *testing.T) {
	need.Long(t)
	l := newOwnerLab(t, 2, "", "")
	d1, d2 := l.nodes[0], l.nodes[1]
	defer l.startNameServers("tcp4", ":7000").close()
	l.serveHTTP(d1.ns, ":8080", "admin")
	l.must(d2.sh("echo 0 >/proc/sys/net/ipv4/ip_forward"))
	l.startInOrder()
	d2.awaitLevel(verdict.Healthy)
	l.checkShareStaysAt(d1, 5*time.Second)
	l.must(d1.command("move", "1", "d2"))
	l.checkShareStaysAt(d2, 8*time.Second)
	l.must(inNamespace(l.client, func() error {
		_, err := fetchName("tcp4", ":0", net.JoinHostPort(vip4, "7000"))
		return err
	}))
	l.checkVerdictStays(time.Second, verdict.Healthy)
}
