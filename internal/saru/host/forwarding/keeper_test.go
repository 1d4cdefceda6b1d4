package forwarding

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"saru/internal/desired"
	"saru/internal/saru/settings"
	"saru/test/lib/fixture/nfttest"
	"saru/test/lib/need"
	"saru/test/lib/testnet"
)

// A site has a director between a client on eth0, a real server on eth1, and a container on a bridge.
type site struct {
	*testing.T
	is4                                 bool
	director, client, server, container testnet.Namespace
	dir                                 string
	keeper                              *Keeper
}

// These are the numbers of the networks.
const clientLAN, serverLAN, containerLAN = 1, 2, 3

func forEachVersion(t *testing.T, test func(s *site)) {
	need.Kernel(t, need.Plain)
	need.KernelOptions(t, "NFT_CT", "NFT_NAT")
	for name, is4 := range map[string]bool{"IPv4": true, "IPv6": false} {
		t.Run(name, func(t *testing.T) {
			s := &site{T: t, is4: is4, director: testnet.NewNamespace(t), dir: t.TempDir()}
			s.run("sysctl -qw net.ipv4.ip_forward=0 net.ipv6.conf.all.forwarding=0 net.ipv6.conf.default.accept_dad=0; ip link add docker0 up type bridge")
			s.client = s.addHost(clientLAN, "eth0", "eth0")
			s.server = s.addHost(serverLAN, "eth1", "eth1")
			s.container = s.addHost(containerLAN, "veth0", "docker0")
			s.keeper = NewKeeper(s.dir)
			t.Cleanup(func() { s.crash() })
			test(s)
		})
	}
}

func (s *site) addr(lan, host int) netip.Addr {
	if s.is4 {
		return netip.MustParseAddr(fmt.Sprintf("10.9.%d.%d", lan, host))
	}
	return netip.MustParseAddr(fmt.Sprintf("fd00:%d::%d", lan, host))
}

func (s *site) onLAN(lan, host int) netip.Prefix {
	a := s.addr(lan, host)
	return netip.PrefixFrom(a, a.BitLen()-8)
}

func (s *site) run(script string) string { return testnet.RunScript(s.T, s.director, script) }

// addHost adds host 9 of a network, whose gateway is the director's device.
func (s *site) addHost(lan int, port, device string) testnet.Namespace {
	ns := testnet.NewNamespace(s.T)
	testnet.RunScript(s.T, ns, "sysctl -qw net.ipv6.conf.default.accept_dad=0")
	s.run(fmt.Sprintf("ip link add %s up type veth peer name eth0 netns /proc/%d/fd/%d; ip addr add %v dev %s nodad", port, os.Getpid(), int(ns), s.onLAN(lan, 1), device))
	if port != device {
		s.run("ip link set " + port + " master " + device)
	}
	testnet.RunScript(s.T, ns, fmt.Sprintf("ip link set eth0 up; ip addr add %v dev eth0 nodad; ip route add default via %v", s.onLAN(lan, 9), s.addr(lan, 1)))
	s.expectAnswer("the gateway answers", ns, s.director, s.addr(lan, 1))
	return ns
}

func (s *site) do(f func() error) {
	s.Helper()
	testnet.MustWithin(s.T, s.director, f)
}

func (s *site) natShare() *settings.Share {
	return &settings.Share{Interface: "eth0", RealServerSide: &settings.RealServerSide{
		Interface: "eth1", GatewayAddr: s.addr(serverLAN, 1), Networks: []netip.Prefix{s.onLAN(serverLAN, 0)},
	}}
}

func (s *site) fullNATNeed() Need {
	n := NeedOf(s.natShare())
	n.ServerNetworks = nil
	return n
}

func (s *site) claim(share int, n Need) {
	s.Helper()
	s.do(func() error { return s.keeper.Claim(share, n) })
}

func (s *site) reconcile() {
	s.Helper()
	s.do(func() error {
		outcome, err := desired.Reconcile(s.keeper)
		if len(outcome.RemainingDifferences) > 0 {
			return fmt.Errorf("%+v", outcome)
		}
		return err
	})
}

// crash ends the locks as a process's death does. An unknown folder keeps Release from restoring anything.
func (s *site) crash() {
	for _, c := range s.keeper.claimByShare {
		c.sysctls.Dir = s.dir + "/none"
		c.sysctls.Release()
	}
	s.keeper.table.Close()
	s.keeper = NewKeeper(s.dir)
}

// exchange sends one datagram, and reports whether it and its echo have arrived.
func (s *site) exchange(from, to testnet.Namespace, addr netip.Addr) (hasArrived, isAnswered bool) {
	var server *net.UDPConn
	var client net.Conn
	testnet.MustWithin(s.T, to, func() (err error) {
		server, err = net.ListenUDP("udp", nil)
		return err
	})
	defer server.Close()
	testnet.MustWithin(s.T, from, func() (err error) {
		client, err = net.Dial("udp", netip.AddrPortFrom(addr, server.LocalAddr().(*net.UDPAddr).AddrPort().Port()).String())
		return err
	})
	defer client.Close()
	const wait = 100 * time.Millisecond
	b := []byte{0}
	client.Write(b)
	server.SetReadDeadline(time.Now().Add(wait))
	_, sender, err := server.ReadFrom(b)
	if err != nil {
		return false, false
	}
	server.WriteTo(b, sender)
	client.SetReadDeadline(time.Now().Add(wait))
	_, err = client.Read(b)
	return true, err == nil
}

func (s *site) expectAnswer(what string, from, to testnet.Namespace, addr netip.Addr) {
	s.Helper()
	testnet.Await(s.T, what, func() bool {
		_, isAnswered := s.exchange(from, to, addr)
		return isAnswered
	})
}

func (s *site) expectLANsJoined(when string) {
	s.Helper()
	s.expectAnswer("the client reaches the server "+when, s.client, s.server, s.addr(serverLAN, 9))
}

func (s *site) expectServerHidden(when string) {
	s.Helper()
	for range 2 {
		if hasArrived, _ := s.exchange(s.client, s.server, s.addr(serverLAN, 9)); hasArrived {
			s.Fatalf("the client reaches the server %s:\n%s", when, s.run("nft list ruleset"))
		}
	}
}

func (s *site) describeKernel() string {
	return s.run("nft list tables; cd /proc/sys/net; grep . ipv[46]/conf/*/forwarding ipv6/conf/*/accept_ra")
}

func TestClientsDoNotReachServersBehindNAT(t *testing.T) {
	forEachVersion(t, func(s *site) {
		before := s.describeKernel()
		s.claim(1, NeedOf(s.natShare()))
		s.expectAnswer("the server calls the client", s.server, s.client, s.addr(clientLAN, 9))
		s.expectServerHidden("at first")

		s.run("nft flush ruleset")
		s.expectLANsJoined("without the table")
		s.crash()
		// This is also what a killed release 0.6.0 leaves.
		s.claim(1, NeedOf(s.natShare()))
		s.expectServerHidden("after a crash")
		s.run("nft flush ruleset")
		s.reconcile()
		s.expectServerHidden("after a repair")

		s.claim(2, s.fullNATNeed())
		s.expectAnswer("the server calls beside another share", s.server, s.client, s.addr(clientLAN, 9))
		s.do(func() error { return s.keeper.Release(1) })
		s.expectServerHidden("after one share's end")
		if hasArrived, _ := s.exchange(s.server, s.client, s.addr(clientLAN, 9)); hasArrived {
			s.Error("under full NAT the server reaches the client")
		}
		s.do(func() error { return s.keeper.Release(2) })
		if after := s.describeKernel(); after != before {
			s.Errorf("the kernel had\n%s\nand has\n%s", before, after)
		}
	})
}

// The default route comes later than saru, as with DHCP.
func TestServersCallOutThroughAThirdInterface(t *testing.T) {
	for _, device := range []string{"eth2", "br2"} {
		t.Run(device, func(t *testing.T) {
			forEachVersion(t, func(s *site) {
				const uplinkLAN = 4
				s.run("ip link add br2 up type bridge")
				router := s.addHost(uplinkLAN, "eth2", device)
				s.claim(1, NeedOf(s.natShare()))
				s.run(fmt.Sprint("ip route add default via ", s.addr(uplinkLAN, 9)))
				s.reconcile()
				s.expectAnswer("the server calls the router", s.server, router, s.addr(uplinkLAN, 9))
				s.client = router
				s.expectServerHidden("from the uplink")
			})
		})
	}
}

func TestServersCallIntoAnotherLANOfTheDirector(t *testing.T) {
	forEachVersion(t, func(s *site) {
		const officeLAN = 4
		s.claim(1, NeedOf(s.natShare()))
		office := s.addHost(officeLAN, "eth2", "eth2")
		s.reconcile()
		s.expectAnswer("the server calls the office", s.server, office, s.addr(officeLAN, 9))
		s.client = office
		s.expectServerHidden("from the office")
		if s.is4 {
			s.client = s.container
			s.expectServerHidden("from a bridge that nobody else routes")
		}
	})
}

// The director that takes over has not seen the connection begin, and the server only receives.
func TestServersDownloadSurvivesAFailover(t *testing.T) {
	forEachVersion(t, func(s *site) {
		s.run("sysctl -qw net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1")
		listen := func(ns testnet.Namespace) (l net.Listener, port uint16) {
			testnet.MustWithin(s.T, ns, func() (err error) {
				l, err = net.Listen("tcp", ":0")
				return err
			})
			s.Cleanup(func() { l.Close() })
			return l, l.Addr().(*net.TCPAddr).AddrPort().Port()
		}
		source, sourcePort := listen(s.client)
		var download net.Conn
		testnet.MustWithin(s.T, s.server, func() (err error) {
			download, err = net.Dial("tcp", netip.AddrPortFrom(s.addr(clientLAN, 9), sourcePort).String())
			return err
		})
		defer download.Close()
		sender, err := source.Accept()
		if err != nil {
			s.Fatal(err)
		}
		defer sender.Close()

		s.run("sysctl -qw net.ipv4.ip_forward=0 net.ipv6.conf.all.forwarding=0")
		s.claim(1, NeedOf(s.natShare()))
		sender.Write([]byte{0})
		download.SetReadDeadline(time.Now().Add(10 * time.Second))
		if _, err := download.Read(make([]byte, 1)); err != nil {
			s.Errorf("the download: %v", err)
		}
		_, privatePort := listen(s.server)
		testnet.MustWithin(s.T, s.client, func() error {
			if c, err := net.DialTimeout("tcp", netip.AddrPortFrom(s.addr(serverLAN, 9), privatePort).String(), 300*time.Millisecond); err == nil {
				return errors.Join(errors.New("the client has connected to the server"), c.Close())
			}
			return nil
		})
	})
}

// The operator has added the server to checkd.toml alone.
func TestServerOutsideTheListedNetworksReachesOnlyTheClients(t *testing.T) {
	forEachVersion(t, func(s *site) {
		share := s.natShare()
		other := s.addr(serverLAN, 8)
		share.RealServerSide.Networks = []netip.Prefix{netip.PrefixFrom(other, other.BitLen())}
		s.claim(1, NeedOf(share))
		if hasArrived, _ := s.exchange(s.server, s.client, s.addr(clientLAN, 9)); !hasArrived {
			s.Error("the server's packet does not reach the client")
		}
		s.expectServerHidden("beside that server")
		if hasArrived, _ := s.exchange(s.server, s.container, s.addr(containerLAN, 9)); hasArrived {
			s.Error("the server reaches a third LAN")
		}
	})
}

func TestClientsDoNotReachServersOnTheirOwnLink(t *testing.T) {
	forEachVersion(t, func(s *site) {
		s.run("ip link add br0 up type bridge; ip addr flush dev eth0; ip addr flush dev eth1; ip link set eth0 master br0; ip link set eth1 master br0")
		// The bridge is the switch, and the director has one arm in it.
		s.run("ip link add arm up type veth peer name port; ip link set port up master br0")
		s.run(fmt.Sprintf("ip addr add %v dev arm nodad; ip addr add %v dev arm nodad", s.onLAN(clientLAN, 1), s.onLAN(serverLAN, 1)))
		s.run("sysctl -qw net.bridge.bridge-nf-call-iptables=0 net.bridge.bridge-nf-call-ip6tables=0 net.ipv4.conf.all.arp_ignore=1 || true")
		// saru sends no redirects in this layout. They would show the client the direct way.
		s.run("sysctl -qw net.ipv4.conf.all.send_redirects=0 net.ipv4.conf.arm.send_redirects=0")
		for _, ns := range []testnet.Namespace{s.client, s.server} {
			testnet.RunScript(s.T, ns, "ip neigh flush all")
		}
		share := s.natShare()
		share.Interface = "arm"
		share.RealServerSide.Interface = "arm"
		s.claim(1, NeedOf(share))
		s.expectAnswer("the server calls the client", s.server, s.client, s.addr(clientLAN, 9))
		s.expectServerHidden("on the same link")
	})
}

func TestOtherSharesClientsDoNotPassForServers(t *testing.T) {
	forEachVersion(t, func(s *site) {
		share := s.natShare()
		other := s.addr(serverLAN, 8)
		share.RealServerSide.Networks = []netip.Prefix{netip.PrefixFrom(other, other.BitLen())}
		s.claim(1, NeedOf(share))
		s.claim(2, NeedOf(&settings.Share{Interface: "eth1"}))
		if hasArrived, _ := s.exchange(s.server, s.client, s.addr(clientLAN, 9)); hasArrived {
			s.Error("a client of the second share reaches the first share's LAN")
		}
	})
}

func TestOtherSharesBridgeIsNoContainersBridge(t *testing.T) {
	forEachVersion(t, func(s *site) {
		s.claim(1, s.fullNATNeed())
		s.claim(2, NeedOf(&settings.Share{Interface: "docker0"}))
		s.client = s.container
		s.expectServerHidden("from another share's LAN")
	})
}

func TestForwardingOfCrashedRunEndsWithItsNeed(t *testing.T) {
	forEachVersion(t, func(s *site) {
		s.claim(1, s.fullNATNeed())
		s.crash()
		s.expectServerHidden("without a process")
		s.do(s.keeper.RemoveLeftovers)
		if left := s.describeKernel(); strings.Contains(left, "saru") || strings.Contains(left, "forwarding:1") {
			s.Errorf("the kernel has\n%s", left)
		}
	})
}

func TestOperatorsForwardingIsKept(t *testing.T) {
	forEachVersion(t, func(s *site) {
		s.run("sysctl -qw net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1")
		s.claim(1, NeedOf(s.natShare()))
		s.expectLANsJoined("beside saru")
		s.do(func() error { return s.keeper.Release(1) })
		s.expectLANsJoined("after saru")
		if !s.is4 {
			return
		}
		s.run("sysctl -qw net.ipv4.conf.eth0.forwarding=0")
		s.claim(1, NeedOf(s.natShare()))
		s.expectServerHidden("by an interface that the operator has exempted")
		s.do(func() error { return s.keeper.Release(1) })
		s.expectServerHidden("by that interface after saru")
	})
}

func TestOnlyInterfacesThatLearnRoutesGoOnLearning(t *testing.T) {
	forEachVersion(t, func(s *site) {
		s.run("sysctl -qw net.ipv6.conf.eth0.accept_ra=1 net.ipv6.conf.eth1.accept_ra=1 net.ipv6.conf.eth1.forwarding=1")
		s.claim(1, s.fullNATNeed())
		want := []string{"2", "1"}
		if s.is4 {
			want = []string{"1", "1"}
		}
		if got := strings.Fields(s.run("sysctl -n net.ipv6.conf.eth0.accept_ra net.ipv6.conf.eth1.accept_ra")); !slices.Equal(got, want) {
			s.Errorf("accept_ra is %v, want %v", got, want)
		}
	})
}

func TestContainersThatStartLaterHaveTheirNetwork(t *testing.T) {
	forEachVersion(t, func(s *site) {
		s.claim(1, s.fullNATNeed())
		family := "ip6"
		if s.is4 {
			family = "ip"
			s.run("sysctl -qw net.ipv4.ip_forward=1")
		}
		s.reconcile()
		s.run(fmt.Sprintf("nft 'add table %[1]s docker { chain in { type nat hook prerouting priority dstnat; %[1]s daddr %v dnat to %v; }; }'",
			family, s.addr(clientLAN, 1), s.addr(containerLAN, 9)))
		s.expectAnswer("the container calls out", s.container, s.client, s.addr(clientLAN, 9))
		s.expectAnswer("a published port answers", s.client, s.container, s.addr(clientLAN, 1))
		if !s.is4 {
			s.expectServerHidden("beside containers")
		}
	})
}

func TestBridgedFramesPass(t *testing.T) {
	need.KernelOptions(t, "BRIDGE_NETFILTER")
	forEachVersion(t, func(s *site) {
		s.run(fmt.Sprintf(`sysctl -qw net.bridge.bridge-nf-call-iptables=1 net.bridge.bridge-nf-call-ip6tables=1
			ip addr flush dev eth0; ip link set eth0 master docker0; ip addr add %v dev docker0 nodad`, s.onLAN(clientLAN, 1)))
		testnet.RunScript(s.T, s.container, fmt.Sprintf("ip addr add %v dev eth0 nodad", s.onLAN(clientLAN, 8)))
		testnet.RunScript(s.T, s.client, "ip neigh flush all")
		share := s.natShare()
		share.Interface = "docker0"
		s.claim(1, NeedOf(share))
		s.expectAnswer("a guest on the clients' LAN answers", s.client, s.container, s.addr(clientLAN, 8))
		s.expectAnswer("the server calls the client", s.server, s.client, s.addr(clientLAN, 9))
		s.expectServerHidden("from a bridge")
	})
}

func TestFramesOfAnUnusedBridgePass(t *testing.T) {
	need.KernelOptions(t, "BRIDGE_NETFILTER")
	forEachVersion(t, func(s *site) {
		s.run("sysctl -qw net.bridge.bridge-nf-call-iptables=1 net.bridge.bridge-nf-call-ip6tables=1")
		guest := testnet.NewNamespace(s.T)
		s.run(fmt.Sprintf("ip link add veth1 up master docker0 type veth peer name eth0 netns /proc/%d/fd/%d", os.Getpid(), int(guest)))
		testnet.RunScript(s.T, guest, fmt.Sprintf("ip link set eth0 up; ip addr add %v dev eth0 nodad", s.onLAN(containerLAN, 8)))
		s.claim(1, NeedOf(s.natShare()))
		s.expectAnswer("one guest calls the other", s.container, guest, s.addr(containerLAN, 8))
	})
}

func TestSavedRulesetLoads(t *testing.T) {
	nfts := nfttest.DebianReleases(t)
	forEachVersion(t, func(s *site) {
		s.do(func() error { return errors.Join(s.keeper.Claim(1, NeedOf(s.natShare())), nfts.CheckRuleset()) })
	})
}
