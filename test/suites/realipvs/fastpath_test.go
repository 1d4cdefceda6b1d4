package realipvs

import (
	"net/netip"
	"testing"
	"time"

	"saru/test/lib/lab"
	"saru/test/lib/need"
)

// In these tests downloads and streams of both families take the fast path, while d1 loses its
// power and returns. On a LAN they are routed directly or by IPIP, and in mode routed by IPIP.

func TestFastPathFlowsSurvivePowerCutInModeForward(t *testing.T) {
	forEachHook(t, func(t *testing.T, hook lab.FastPath) {
		if hook == "tc" {
			need.LongCase(t)
		}
		s, services := newTransferPair(t, hook, "")
		s.awaitAllBucketsServed()
		d1 := s.lab.Directors[0]
		s.testFastPath(services, s.lab.Directors, func() { s.powerCut(d1) }, s.bootOneDirector)
	})
}

func TestFastPathFlowsSurvivePowerCutInModeFlood(t *testing.T) {
	// TestFastPathFlowsSurvivePowerCutInModeForward shows this in another mode.
	need.Variation(t)
	need.Long(t)
	forEachHook(t, func(t *testing.T, hook lab.FastPath) {
		s, services := newTransferPair(t, hook, "mode = 'flood'")
		s.awaitAllBucketsServed()
		d1 := s.lab.Directors[0]
		s.testFastPath(services, s.lab.Directors, func() { s.powerCut(d1) }, s.bootOneDirector)
	})
}

func TestFastPathFlowsSurvivePowerCutInModeSingle(t *testing.T) {
	need.Long(t)
	// TestFastPathFlowsSurvivePowerCutInModeForward shows this in another mode.
	need.Variation(t)
	forEachHook(t, func(t *testing.T, hook lab.FastPath) {
		s, services := newTransferPair(t, hook, "mode = 'single'\nprefer = ['d1', 'd2']")
		d1, d2 := s.lab.Directors[0], s.lab.Directors[1]
		s.awaitOwner(d1)
		cutPower := func() {
			s.must(d1.PowerCut())
			s.outOfService[d1.Name] = true
			s.awaitOwner(d2)
		}
		s.testFastPath(services, []*lab.Director{d1}, cutPower, func() {
			s.must(d1.Boot())
			s.startDirector(d1)
			delete(s.outOfService, d1.Name)
			s.awaitOwner(d1)
		})
	})
}

func TestFastPathFlowsSurvivePowerCutInModeRouted(t *testing.T) {
	need.Long(t)
	// TestFastPathFlowsSurvivePowerCutInModeForward shows this in another mode.
	need.Variation(t)
	forEachHook(t, func(t *testing.T, hook lab.FastPath) {
		s := newRoutedCluster(t, routedOptions{
			directors: 2, realServers: 2, ports: []uint16{ipipPort, transferPort}, bfd: 100 * time.Millisecond, fastPath: hook,
		})
		s.serveTransfers(transferPort)
		d1, d2 := s.lab.Directors[0], s.lab.Directors[1]
		cutPower := func() {
			s.must(d1.PowerCut())
			s.awaitNextHops(d2)
		}
		s.testFastPath(s.services(transferPort), s.lab.Directors, cutPower, func() {
			s.must(d1.Boot())
			s.startRoutedDirector(d1)
			s.awaitNextHops(d1, d2)
		})
		s.awaitHealthy()
	})
}

func forEachHook(t *testing.T, test func(*testing.T, lab.FastPath)) {
	need.IPVS(t, need.CountedClock)
	need.BPF(t)
	for _, hook := range []lab.FastPath{"tc", "xdp"} {
		t.Run(string(hook), func(t *testing.T) { test(t, hook) })
	}
}

// newTransferPair starts two directors on a LAN, and returns the services for transfers.
func newTransferPair(t *testing.T, hook lab.FastPath, shareConfig string) (*ipvsCluster, []netip.AddrPort) {
	s := newIPVSCluster(t, lab.Topology{
		Name: "fast", IPv6: true, Directors: 2, RealServers: 2, Clients: 1,
		Services: []lab.Service{
			{Proto: "tcp", Port: transferPort},
			{Proto: "udp", Port: transferPort},
			{Proto: "tcp", Port: secondTransferPort, Forward: lab.IPIP},
			{Proto: "udp", Port: secondTransferPort, Forward: lab.IPIP},
		},
	}, clusterOptions{shareConfig: shareConfig, ownBackend: "auto", ownFastPath: hook})
	s.serveTransfers(transferPort)
	s.serveTransfers(secondTransferPort)
	vip := s.lab.Topology.VIP
	return s, []netip.AddrPort{
		netip.AddrPortFrom(vip, transferPort), netip.AddrPortFrom(lab.VIP6, transferPort), netip.AddrPortFrom(vip, secondTransferPort),
	}
}

// testFastPath runs transfers through d1's power cut and return. The active directors are those
// that get flows while both have power.
func (s *ipvsCluster) testFastPath(services []netip.AddrPort, active []*lab.Director, cutPower, boot func()) {
	// With so many flows, the chance that one of two directors gets none is below 1 in 100,000.
	const minTransfers = 18
	s.eventually("the fast path is attached", func() error {
		_, err := s.countFastPackets(s.lab.Directors...)
		return err
	})
	// The status has only one count, so each kind of transfer first runs alone.
	for _, service := range services {
		for _, network := range []string{"tcp", "udp"} {
			tr := s.startTransfer(network, service)
			s.assertFastPathCarries("alone", []*transfer{tr}, active)
			s.must(tr.conn.Close())
		}
	}
	var all []*transfer
	for len(all) < minTransfers {
		for _, service := range services {
			all = append(all, s.startTransfer("tcp", service), s.startTransfer("udp", service))
		}
	}
	s.awaitTransfersMirrored(all)
	for _, d := range active {
		s.assertFastPathCarries("before the power cut", all, []*lab.Director{d})
	}
	cutPower()
	s.assertFastPathCarries("after the power cut", all, s.lab.Directors[1:])
	boot()
	for _, d := range active {
		s.assertFastPathCarries("after the return", all, []*lab.Director{d})
	}
}

// assertFastPathCarries asserts that the transfers go on, and that packets take the fast path of
// some of the directors meanwhile.
func (s *ipvsCluster) assertFastPathCarries(when string, all []*transfer, directors []*lab.Director) {
	s.t.Helper()
	before, err := s.countFastPackets(directors...)
	s.must(err)
	s.awaitTransfers(when, all...)
	after, err := s.countFastPackets(directors...)
	s.must(err)
	if after == before {
		s.t.Fatalf("%s, no packet of %v took the fast path of %v", when, all, directors)
	}
	s.t.Logf("%s: %d packets of %d transfers took the fast path of %v", when, after-before, len(all), directors)
}
