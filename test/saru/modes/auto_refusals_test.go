package main

import (
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"

	"saru/internal/kernel/sock"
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

func (l *modeLab) checkHasKeptFlooding(n *node) {
	l.Helper()
	if n.countLogText("using mode forward") > 0 {
		l.Errorf("%s has left flooding", n.name)
	}
}

func TestAutoModeServesHostThatMissesSharedMAC(t *testing.T) {
	need.Long(t)
	for name, c := range map[string]struct{ vip, match string }{
		"IPv4": {vip4, arpWithSharedMAC},
		"IPv6": {vip6, advertisementWithSharedMAC},
	} {
		t.Run(name, func(t *testing.T) {
			l := newModeLab(t, 2, "mode = 'auto'")
			d1 := l.nodes[0]
			l.dropOnWayToHost(c.match)
			l.startFloodingPair()
			d1.await(usesMode("flood"))
			for range 2 {
				l.must(l.connectAfresh(c.vip))
				time.Sleep(requestSeriesPause)
			}
			l.awaitNeighbourMAC(l.host, c.vip, d1.macOf("eth0"))
			l.checkHasKeptFlooding(d1)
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
	l.checkHasKeptFlooding(d1)
}

// askLikeArping sends the client's requests for vip4 to a MAC, a second apart. It returns the MACs
// that the answers name.
func (l *modeLab) askLikeArping(to [6]byte, count int) (named []string) {
	const senderMACOffset, senderIPOffset = 22, 28
	vip := netip.MustParseAddr(vip4)
	l.must(inNamespace(l.host, func() error {
		ifi, err := net.InterfaceByName("eth0")
		if err != nil {
			return err
		}
		own := [6]byte(ifi.HardwareAddr)
		socket, err := sock.PacketSocket{Ifindex: ifi.Index, EtherType: unix.ETH_P_ARP, Filter: []bpf.Instruction{bpf.RetConstant{Val: 64}}}.OpenFile("arping")
		if err != nil {
			return err
		}
		defer socket.Close()
		request := sock.ARP{Op: sock.ARPRequest, SenderMAC: own, SenderIP: netip.MustParseAddr("10.9.0.77"), TargetIP: vip}
		for range count {
			if _, err := socket.Write(request.AppendFrame(nil, to, own)); err != nil {
				return err
			}
			socket.SetReadDeadline(time.Now().Add(pace.timeout))
			frame := make([]byte, 64)
			for [6]byte(frame) != own || [4]byte(frame[senderIPOffset:]) != vip.As4() {
				if _, err := socket.Read(frame); err != nil {
					return err
				}
			}
			named = append(named, net.HardwareAddr(frame[senderMACOffset:senderIPOffset]).String())
			time.Sleep(time.Second)
		}
		return nil
	}))
	return named
}

func TestArpingDoesNotEndFlooding(t *testing.T) {
	need.Long(t)
	l := newModeLab(t, 2, "mode = 'auto'")
	l.startFloodingPair()
	l.nodes[0].await(usesMode("flood"))
	for i, mac := range l.askLikeArping([6]byte(sharedMAC), 4) {
		if mac != sharedMAC.String() {
			t.Errorf("request %d to the shared MAC got %s", i+1, mac)
		}
	}
	time.Sleep(requestSeriesPause)
	for _, count := range []int{3, 2} {
		l.askLikeArping([6]byte{0xff, 0xff, 0xff, 0xff, 0xff, 0xff}, count)
		time.Sleep(requestSeriesPause)
	}
	l.checkHasKeptFlooding(l.nodes[0])
}

// Nobody asks for an address that is routed through another, so ARP inspection need not know it.
func TestAutoModeFloodsIfOnlyRoutedAddressIsFiltered(t *testing.T) {
	need.Long(t)
	const routed = "192.0.2.7"
	l := newModeLab(t, 2, "mode = 'auto'")
	l.editConfig(vip6, routed)
	l.dropAtSwitch("ingress", "arp saddr ip "+routed, l.nodes...)
	l.startFloodingPair()
	l.nodes[0].await(usesMode("flood"))
	// Two addresses would each have had a turn in this time.
	time.Sleep(14 * time.Second)
	l.checkHasKeptFlooding(l.nodes[0])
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
func TestAutoModeServesRouterAfterRebootAndBehindFilter(t *testing.T) {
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
	s.awaitNeighbourMAC(s.neighbour, vip4, d1.macOf("eth0"))
}
