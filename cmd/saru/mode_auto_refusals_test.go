package main

import (
	"net"
	"strings"
	"testing"
	"time"

	"saru/test/need"
)

// dropOnWayToHost puts a filter on the client's port alone, where no sample meets it.
func (l *modeLab) dropOnWayToHost(match string) { l.dropAtSwitch("egress", match, &node{name: "host"}) }

// connectAfresh connects from a client that has forgotten the MAC of vip, as after its reboot.
func (l *modeLab) connectAfresh(vip string) error {
	l.run(l.host, "ip neigh flush dev eth0")
	return inNamespace(l.host, func() error {
		c, err := net.DialTimeout("tcp", net.JoinHostPort(vip, "80"), pace.timeout)
		if err != nil {
			return err
		}
		return c.Close()
	})
}

// requestSeriesPause is long enough to part two series of ARP requests.
const requestSeriesPause = 3 * time.Second

func TestAutoModeForwardsIfHostMissesSharedMAC(t *testing.T) {
	need.Long(t)
	for name, c := range map[string]struct{ vip, match string }{
		"IPv4": {vip4, arpWithSharedMAC},
		"IPv6": {vip6, advertisementWithSharedMAC},
	} {
		t.Run(name, func(t *testing.T) {
			l := newModeLab(t, 2, "mode = 'auto'")
			d1, d2 := l.nodes[0], l.nodes[1]
			l.dropOnWayToHost(c.match)
			l.startFloodingPair()
			d1.await(usesMode("flood"))
			for range 2 {
				l.must(l.connectAfresh(c.vip))
				time.Sleep(requestSeriesPause)
			}
			d1.await(forwardsBecause("does not take the shared MAC for " + c.vip))
			d2.await(usesMode("forward"))
			l.checkServedByAll(d1.macOf("eth0"))
		})
	}
}

func TestAutoModeKeepsFloodingWhileHostAsksForOtherReasons(t *testing.T) {
	need.Long(t)
	l := newModeLab(t, 2, "mode = 'auto'")
	d1 := l.nodes[0]
	l.startFloodingPair()
	d1.await(usesMode("flood"))
	// A host that hears no answer at all asks three times, as a scanner or a booting router may.
	l.dropOnWayToHost("ether type arp")
	for range 3 {
		if l.connectAfresh(vip4) == nil {
			t.Fatal("the host has heard an answer")
		}
		time.Sleep(requestSeriesPause)
	}
	l.stopDropping()
	for range 3 {
		l.must(l.connectAfresh(vip4))
		time.Sleep(requestSeriesPause)
	}
	l.checkServedByAll(sharedMAC.String())
	if d1.countLogText("using mode forward") > 0 {
		t.Error("the master has left flooding")
	}
}

// The host keeps the first master's MAC and never asks again, so nothing shows the filter.
func TestHostThatMissesSharedMACLearnsOfNextMaster(t *testing.T) {
	need.Long(t)
	l := newModeLab(t, 3, "mode = 'auto'")
	d1, d2, d3 := l.nodes[0], l.nodes[1], l.nodes[2]
	l.dropOnWayToHost(arpWithSharedMAC)
	l.startFloodingPair()
	d3.start()
	l.awaitBuckets("all share", l.sharedBy(3))
	for _, n := range l.nodes {
		n.await(usesMode("flood"))
	}
	// IPv6 passes the filter, and so stands for all other hosts.
	for _, vip := range []string{vip4, vip6} {
		l.run(l.host, "ip neigh replace "+vip+" nud stale dev eth0 lladdr "+d1.macOf("eth0"))
	}
	d1.kill()
	l.eventually("the host has the next master's MAC", func() string {
		entry := l.run(l.host, "ip neigh show "+vip4)
		if strings.Contains(entry, d2.macOf("eth0")) || strings.Contains(entry, d3.macOf("eth0")) {
			return ""
		}
		return entry
	})
	l.awaitNeighbourMAC(l.host, vip6, sharedMAC.String())
}

func TestAutoModeForwardsIfOnlySecondAddressIsFiltered(t *testing.T) {
	need.Long(t)
	const second = "10.9.0.101"
	l := newModeLab(t, 2, "mode = 'auto'")
	l.editConfig(vip6, second)
	d2 := l.nodes[1]
	l.dropAtSwitch("ingress", arpWithSharedMAC+" arp saddr ip "+second, l.nodes[0])
	l.startFloodingPair()
	d2.await(forwardsBecause("in which d1 names the shared MAC"))
	// The samples must not go on to the address that passes.
	before := d2.countLogText("using mode flood")
	time.Sleep(10 * time.Second)
	if d2.countLogText("using mode flood") > before {
		t.Error("flooding has come back beside the filter")
	}
	l.must(l.connectAfresh(second))
	l.stopDropping()
	d2.await(usesMode("flood"))
}

// This router passes probes on, and no client sends anything.
func TestAutoModeTellsRoutersRebootFromFilterOnItsPort(t *testing.T) {
	need.Long(t)
	s := newCalmSite(t, "mode = 'auto'\n"+namedPortKey)
	d1 := s.nodes[0]
	d1.await(usesMode("flood"))
	before := d1.countLogText("using mode forward")
	s.run(s.neighbour, "ip link set eth0 down")
	time.Sleep(probeVerdictTime)
	s.run(s.neighbour, "ip link set eth0 up")
	time.Sleep(probeVerdictTime)
	if d1.countLogText("using mode forward") > before {
		t.Fatal("the router's reboot has ended the flooding")
	}

	s.dropAtSwitch("egress", arpWithSharedMAC, &node{name: "neighbour"})
	for range 2 {
		s.run(s.neighbour, "ip neigh flush to "+vip4)
		s.must(s.connect().Close())
		time.Sleep(requestSeriesPause)
	}
	d1.await(usesMode("forward"))
}
