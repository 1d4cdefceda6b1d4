package fitness

import (
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"saru/test/lib/need"
	"saru/test/lib/released"
	"saru/test/lib/sarulab"
)

// A splitLAN has a cluster network, and a second switch on the clients' LAN with the first
// directors. The client is on the first switch.
type splitLAN struct {
	*sarulab.ProbedCluster
	splitOptions
	// cutOff has the directors on the second switch, and connected has the others.
	cutOff, connected []*sarulab.Node
}

type splitOptions struct {
	mode              string
	directors, cutOff int
	// isHelped adds a ping node, and a default router that passes probes on.
	isHelped bool
	// isUDPOnly leaves the directors without any port to probe.
	isUDPOnly bool
	// hasServerBehind puts a host on the second switch that the directors there talk to.
	hasServerBehind bool
	// isIPv6 gives the share an IPv6 address.
	isIPv6 bool
}

func newSplitLAN(t *testing.T, o splitOptions) *splitLAN {
	t.Helper()
	s := &splitLAN{splitOptions: o, ProbedCluster: sarulab.NewProbedCluster(t, sarulab.ProbedOptions{
		Directors: o.directors, ShareKeys: fmt.Sprintf("mode = %q", o.mode), ClusterNetwork: true, NoProbePorts: o.isUDPOnly, IPv6: o.isIPv6,
	})}
	s.cutOff, s.connected = s.Nodes[:o.cutOff], s.Nodes[o.cutOff:]
	// The test counts fences, so a busy machine must cause none.
	s.EditConfig(fmt.Sprintf("lease = %q", sarulab.Pace.Lease), fmt.Sprintf("lease = %q", min(3*sarulab.Pace.Lease, 6*time.Second)))
	s.AddBridge("br2")
	s.RunIn(s.SwitchNS, "ip link add up0 type veth peer name up2")
	s.RunIn(s.SwitchNS, "ip link set up0 master br0 up")
	s.RunIn(s.SwitchNS, "ip link set up2 master br2 up")
	for _, n := range s.cutOff {
		s.RunIn(s.SwitchNS, "ip link set "+n.Name+" master br2")
	}
	if o.isHelped {
		s.EditConfig("[cluster]", "[cluster]\nping = ['10.9.0.1']")
		s.RunIn(s.NeighbourNS, "sysctl -qw net.ipv4.ip_forward=1")
		for _, n := range s.Nodes {
			s.RunIn(n.NS, "ip route add default via 10.9.0.1")
		}
	}
	if o.hasServerBehind {
		server := s.NewNS()
		s.Plug(server, "br2", "server", "10.9.0.21")
		s.ServeHTTP(server, ":80", "server")
		for _, n := range s.cutOff {
			s.CountAnswers(n.NS, "tcp4", n.Addr, "10.9.0.21:80", 0, 0)
		}
	}
	if o.isUDPOnly {
		for _, n := range s.Nodes {
			echoDatagrams(n)
		}
	}
	return s
}

// echoDatagrams answers the datagrams to port 53 of the virtual address.
func echoDatagrams(n *sarulab.Node) {
	n.Lab.RunIn(n.NS, "sysctl -qw net.ipv4.ip_nonlocal_bind=1")
	c := n.ListenPacket(n.NS, "udp4", sarulab.VIP4+":53")
	n.GoUntilCleanup(func() { c.Close() }, func() {
		for b := make([]byte, 16); ; {
			size, from, err := c.ReadFrom(b)
			if err != nil {
				return
			}
			// The client notices a lost answer.
			_, _ = c.WriteTo(b[:size], from)
		}
	})
}

// FindUnservedClient is that of a ProbedCluster, by UDP if the network has nothing else.
func (s *splitLAN) findUnservedClient() string {
	if !s.isUDPOnly {
		return s.ProbedCluster.FindUnservedClient()
	}
	ask := func() error {
		c, err := net.Dial("udp4", sarulab.VIP4+":53")
		if err != nil {
			return err
		}
		defer c.Close()
		if _, err := c.Write([]byte("?")); err != nil {
			return err
		}
		s.Must(c.SetDeadline(time.Now().Add(250 * time.Millisecond)))
		_, err = c.Read(make([]byte, 16))
		return err
	}
	for range 40 {
		if err := sarulab.InNamespace(s.Client, ask); err != nil {
			return err.Error()
		}
	}
	return ""
}

// start starts d1 first, so that the master or owner is on the second switch.
func (s *splitLAN) start() {
	s.Helper()
	s.Nodes[0].Start()
	s.AwaitBuckets("d1 serves", s.SharedBy(1))
	for _, n := range s.Nodes[1:] {
		n.Start()
	}
	s.awaitAllReady()
}

func (s *splitLAN) awaitAllReady() {
	s.Helper()
	s.AwaitBuckets("all take part", func(open map[string]int) bool {
		return s.IsEvenlyShared(open) || s.mode == "single" && len(open) == len(s.Nodes)
	})
}

// The uplink fails without any loss of carrier, so the first switch keeps sending frames for
// the MACs that it has learnt into it.
func (s *splitLAN) cutUplink() { s.RunIn(s.SwitchNS, "ip link set up2 nomaster") }

func (s *splitLAN) repairUplink() { s.RunIn(s.SwitchNS, "ip link set up2 master br2") }

// checkNeverGaveWay checks that the directors were neither fenced for lost frames nor blamed.
func (s *splitLAN) checkNeverGaveWay(nodes []*sarulab.Node) {
	s.Helper()
	for _, n := range nodes {
		st, err := n.Status()
		s.Must(err)
		if c := n.ClientsOf(n.Name); st.ProtocolStats.FramesLost > 0 || c.FailureCount > 0 {
			s.Errorf("%s was fenced %d times, and blamed %d times", n.Name, st.ProtocolStats.FramesLost, c.FailureCount)
		}
	}
}

func TestDirectorsThatHearClientsServeWhenLANSplits(t *testing.T) {
	for _, c := range []struct {
		name string
		splitOptions
		short bool
	}{
		{"2 of 3", splitOptions{mode: "flood", directors: 3, cutOff: 2}, true},
		{"2 of 3, helped", splitOptions{mode: "flood", directors: 3, cutOff: 2, isHelped: true}, false},
		{"2 of 4", splitOptions{mode: "flood", directors: 4, cutOff: 2}, false},
		{"2 of 4, helped", splitOptions{mode: "flood", directors: 4, cutOff: 2, isHelped: true}, false},
		{"3 of 5", splitOptions{mode: "flood", directors: 5, cutOff: 3}, false},
		{"3 of 5, helped", splitOptions{mode: "flood", directors: 5, cutOff: 3, isHelped: true}, false},
		{"1 of 2, UDP", splitOptions{mode: "flood", directors: 2, cutOff: 1, isUDPOnly: true}, false},
		{"1 of 2, UDP, server, forward", splitOptions{mode: "forward", directors: 2, cutOff: 1, isUDPOnly: true, hasServerBehind: true}, false},
		{"1 of 2, UDP, server, single", splitOptions{mode: "single", directors: 2, cutOff: 1, isUDPOnly: true, hasServerBehind: true}, true},
		{"2 of 3, server, forward", splitOptions{mode: "forward", directors: 3, cutOff: 2, hasServerBehind: true}, false},
		{"2 of 3, IPv6", splitOptions{mode: "flood", directors: 3, cutOff: 2, isIPv6: true}, false},
		{"1 of 2, IPv6, server, single", splitOptions{mode: "single", directors: 2, cutOff: 1, isIPv6: true, hasServerBehind: true}, false},
		{"2 of 4, forward", splitOptions{mode: "forward", directors: 4, cutOff: 2}, false},
		{"2 of 3, helped, single", splitOptions{mode: "single", directors: 3, cutOff: 2, isHelped: true}, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			if !c.short {
				need.LongCase(t)
			}
			t.Parallel()
			s := newSplitLAN(t, c.splitOptions)
			// The client learns the address from d1 alone, before the others can hear it ask.
			s.Nodes[0].Start()
			s.Eventually("d1 serves the client", s.findUnservedClient)
			for _, n := range s.Nodes[1:] {
				n.Start()
			}
			s.awaitAllReady()
			s.Eventually("all clients are served", s.findUnservedClient)
			s.cutUplink()
			cutAt := time.Now()
			s.Eventually("all clients are served after the cut", s.findUnservedClient)
			t.Logf("served %.1f s after the cut", time.Since(cutAt).Seconds())
			for _, n := range s.cutOff {
				n.AwaitLANFault("cut off", "eth0", s.connected[0].Name, "uplink")
			}
			// Probes would have blamed a director by now.
			time.Sleep(5 * time.Second)
			for _, n := range s.connected {
				n.AwaitLANFault()
			}
			s.Eventually("all clients are still served", s.findUnservedClient)
			s.repairUplink()
			s.awaitAllReady()
			s.Eventually("all clients are served after the repair", s.findUnservedClient)
			for _, n := range s.Nodes {
				n.AwaitLANFault()
			}
			s.checkNeverGaveWay(s.connected)
		})
	}
}

// Nothing shows which side is cut off until the first client comes.
func TestIdleClusterMovesNothingWhenLANSplits(t *testing.T) {
	need.Long(t)
	t.Parallel()
	s := newSplitLAN(t, splitOptions{mode: "flood", directors: 3, cutOff: 2})
	s.start()
	s.cutUplink()
	for _, n := range s.Nodes {
		n.AwaitLANFault("split", "neither side hears clients")
	}
	s.AwaitBuckets("nothing has moved", s.IsEvenlyShared)
	s.checkNeverGaveWay(s.Nodes)
	s.Eventually("the first client is served", s.findUnservedClient)
}

// Only the side with the real server hears anybody, until a client calls on the other side.
func TestFirstClientOutranksRealServerWhenLANSplits(t *testing.T) {
	need.Long(t)
	t.Parallel()
	s := newSplitLAN(t, splitOptions{mode: "forward", directors: 2, cutOff: 1, hasServerBehind: true})
	s.start()
	s.cutUplink()
	s.connected[0].AwaitLANFault("cut off")
	calledAt := time.Now()
	s.Eventually("the first client is served", s.findUnservedClient)
	t.Logf("served %.1f s after the first call", time.Since(calledAt).Seconds())
	s.cutOff[0].AwaitLANFault("cut off")
}

func TestNothingMovesWhenBothSidesOfSplitLANHaveClients(t *testing.T) {
	need.Long(t)
	t.Parallel()
	s := newSplitLAN(t, splitOptions{mode: "flood", directors: 2, cutOff: 1})
	second := s.NewNS()
	s.Plug(second, "br2", "second", "10.9.0.9")
	s.start()
	s.CountAnswers(second, "tcp4", "10.9.0.9", sarulab.VIP4+":80", 0, 0)
	s.Eventually("all clients are served", s.findUnservedClient)
	s.cutUplink()
	for _, n := range s.Nodes {
		n.AwaitLANFault("split", "both sides hear clients")
	}
	s.AwaitBuckets("nothing has moved", s.IsEvenlyShared)
	s.checkNeverGaveWay(s.Nodes)
}

// A switch that drops only the directors' frames has not split the LAN.
func TestLANThatDropsOnlyHeartbeatFramesIsNotSplit(t *testing.T) {
	need.Long(t)
	t.Parallel()
	s := newSplitLAN(t, splitOptions{mode: "forward", directors: 2, cutOff: 1})
	s.DropAtSwitch("ingress", "ether type 0x88b5", s.Nodes...)
	s.start()
	for end := time.Now().Add(6 * time.Second); time.Now().Before(end); time.Sleep(time.Second) {
		s.Eventually("all clients are served", s.findUnservedClient)
	}
	for _, n := range s.Nodes {
		if st, err := n.Status(); err != nil || strings.Contains(strings.Join(st.LANFaults, ""), "split") {
			t.Errorf("%s warns of %q (%v)", n.Name, st.LANFaults, err)
		}
	}
	s.checkNeverGaveWay(s.Nodes)
}

// A released director must keep its share beside two that hear nobody.
func TestReleasedDirectorIsNotFencedByCutOffMajority(t *testing.T) {
	need.Long(t)
	t.Parallel()
	saru := released.Binaries(t, released.Newest).Saru
	s := newSplitLAN(t, splitOptions{mode: "flood", directors: 3, cutOff: 2, isHelped: true, isUDPOnly: true})
	old := s.connected[0]
	old.StartProgram(saru)
	for _, n := range s.cutOff {
		n.Start()
	}
	s.awaitAllReady()
	s.cutUplink()
	s.Eventually("all clients are served after the cut", s.findUnservedClient)
}

func TestPulledCableIsNoSplitOfTheLAN(t *testing.T) {
	s := newSplitLAN(t, splitOptions{mode: "single", directors: 2})
	d1 := s.Nodes[0]
	s.StartEach()
	d1.Await(sarulab.HasAnyStandby)
	s.RunIn(s.SwitchNS, "ip link set d1 down")
	d1.AwaitStatusText("interface eth0 is without a carrier")
	s.Eventually("clients are served", s.findUnservedClient)
	for end := time.Now().Add(3 * time.Second); time.Now().Before(end); time.Sleep(500 * time.Millisecond) {
		if out, _ := d1.Saru("health"); strings.Contains(out, "cut off from") {
			t.Fatalf("saru health: %s", out)
		}
	}
}
