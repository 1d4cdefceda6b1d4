package realipvs

import (
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"saru/test/lib/lab"
	"saru/test/lib/need"
)

// A spreadCluster has a cluster in mode spread. The second client is the first one's router, with a
// static route through the next hops.
type spreadCluster struct {
	*routedCluster
	client *lab.Node
}

func newSpreadCluster(t *testing.T, o routedOptions) spreadCluster {
	t.Helper()
	topology := lab.Topology{Name: "spread", IPv6: true, NoFlood: true, Directors: o.directors, RealServers: o.realServers, Clients: 2}
	s := spreadCluster{routedCluster: newClusterWithServers(t, topology, o)}
	s.client = s.lab.Clients[0]
	router := s.lab.Clients[1]
	var hops4, hops6 []string
	for i := range o.directors * (o.directors - 1) {
		hops4 = append(hops4, fmt.Sprint("10.9.0.", 101+i))
		hops6 = append(hops6, fmt.Sprint("2001:db8:9::", 101+i))
	}
	s.runOn(router, "sh", "-ec", fmt.Sprintf(`sysctl -w net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1
		sysctl -w net.ipv4.fib_multipath_hash_policy=1 net.ipv6.fib_multipath_hash_policy=1
		ip route add %v nexthop via %s
		ip route add %v nexthop via %s`,
		s.lab.Topology.VIP, strings.Join(hops4, " nexthop via "), lab.VIP6, strings.Join(hops6, " nexthop via ")))
	s.runOn(s.client, "sh", "-ec", fmt.Sprintf(`sysctl -w net.ipv4.conf.all.accept_redirects=0 net.ipv4.conf.eth0.accept_redirects=0 net.ipv6.conf.eth0.accept_redirects=0
		ip route add %v via %v; ip route add %v via %v`, s.lab.Topology.VIP, router.Addr, lab.VIP6, router.Addr6))

	s.startOnLAN("--mode", "spread", "--address", fmt.Sprint(s.lab.Topology.VIP, ",", lab.VIP6), "--target", "ipvs",
		"--next_hops", strings.Join(slices.Concat(hops4, hops6), ","))
	return s
}

// Each director returns with an empty kernel, and rr would choose other real servers.
func TestSpreadConnectionsSurviveTenPowerCuts(t *testing.T) {
	need.Variation(t)
	need.Long(t)
	s := newSpreadCluster(t, routedOptions{directors: 3, realServers: 3, ports: []uint16{ipipPort, directPort}, hasOnlyTCP: true})
	services := s.services(ipipPort, directPort)
	talking := s.openFlows(s.client, "tcp", 5, services...)
	var idle routedFlows
	for range 49 {
		idle = append(idle, s.openFlows(s.client, "tcp", 5, services...)...)
	}
	s.awaitMirrored(slices.Concat(talking, idle))
	s.assertAllForward("at the start", idle)
	for cut := range 10 {
		d := s.lab.Directors[cut%3]
		s.cutPowerWhileTalking(d, talking, cut)
		if cut%2 == 1 {
			s.assertAlive("after it", idle)
		}
		s.must(d.Boot())
		s.startDaemons(d)
		s.awaitAllServe("the return of " + d.Name)
	}
	s.assertAllForward("at the end", slices.Concat(talking, idle))
	// The counted clock makes this time independent of the machine's load.
	if wait := talking.longestWait(); need.InGuest() && wait > 500*time.Millisecond {
		t.Errorf("a connection has waited for %v", wait)
	}
}

func TestSpreadLosesNoFlowAtDrainsRestartsAndSplits(t *testing.T) {
	checkSpreadLosesNoFlow(t, "off")
}

func TestSpreadLosesNoFlowOnFastPath(t *testing.T) {
	need.Variation(t)
	need.Long(t)
	for _, hook := range []lab.FastPath{"tc", "xdp"} {
		t.Run(string(hook), func(t *testing.T) { checkSpreadLosesNoFlow(t, hook) })
	}
}

func checkSpreadLosesNoFlow(t *testing.T, fastPath lab.FastPath) {
	s := newSpreadCluster(t, routedOptions{directors: 2, realServers: 2, ports: []uint16{ipipPort, guePort, directPort}, fastPath: fastPath})
	d1, d2 := s.lab.Directors[0], s.lab.Directors[1]
	services := s.services(ipipPort, guePort, directPort)
	talking := append(s.openFlows(s.client, "tcp", 2, services...), s.openFlows(s.client, "udp", 1, services...)...)
	idle := s.openFlows(s.client, "tcp", 8, services...)
	s.awaitMirrored(slices.Concat(talking, idle))
	s.assertAllForward("at the start", idle)

	// A planned move may cost not even a connection that has just begun.
	planned := func(event string, action func()) {
		t.Helper()
		stop, finish := s.keepTalking(talking, time.Second/2), s.keepConnecting(time.Second/20, services...)
		action()
		stop()
		s.assertNoneLost("the new connections at "+event, finish())
		s.assertAlive("after "+event, talking)
	}
	planned("the drain of d1", func() { s.runSaru(d1, "drain") })
	planned("the undrain of d1", func() {
		s.runSaru(d1, "undrain")
		s.awaitAllServe("the undrain")
	})
	if fastPath != "off" {
		s.confirmFastPath()
	}
	planned("an upgrade of d2", func() {
		for _, daemon := range []string{"saru", "syncd", "checkd"} {
			s.stopDaemon(d2, daemon)
		}
		s.startDaemons(d2)
		s.awaitAllServe("the upgrade")
	})

	// Both directors answer for all addresses meanwhile, and only one learns each new connection.
	unblock := s.separate(d1, d2)
	s.assertAlive("in a split", talking)
	idle = append(idle, s.openFlows(s.client, "tcp", 4, services...)...)
	unblock()
	s.awaitAllServe("the end of the split")
	s.assertAllForward("after the split", slices.Concat(talking, idle))
	s.must(d1.PowerCut())
	s.assertAlive("after a power cut", slices.Concat(talking, idle))
}

// separate lets two directors hear every host but each other, and waits until each has all addresses.
func (s spreadCluster) separate(pair ...*lab.Director) (repair func()) {
	s.t.Helper()
	isolate := func(state string) {
		for _, d := range pair {
			s.must(d.DoAtSwitchPort(func(port string) error {
				return exec.Command("bridge", "link", "set", "dev", port, "isolated", state).Run()
			}))
		}
	}
	isolate("on")
	for _, d := range pair {
		s.await(d.Name+" has all addresses", func() error {
			for _, a := range s.saruStatus(d).Share.Spread.Addresses {
				if a.Director != d.Name {
					return fmt.Errorf("%+v", a)
				}
			}
			return nil
		})
	}
	return func() { isolate("off") }
}
