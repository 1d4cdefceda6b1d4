package lan

import (
	"errors"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"saru/internal/desired"
	"saru/internal/kernel/sysctl"
	"saru/test/lib/fixture/nfttest"
	"saru/test/lib/need"
	"saru/test/lib/testnet"
)

// The router sends from these addresses. The director reaches the first by its default route, and
// the second on a LAN of its own.
const remoteSource, privateSource, ownAddr = "198.51.100.7", "192.168.6.7", "10.9.0.2"

// addStrictNetworks gives the director a strict filter, a private LAN and an uplink.
func (n *neighbourhood) addStrictNetworks() {
	n.run(addOwnAddrs + `; sysctl -qw net.ipv4.conf.all.rp_filter=1; ip link add private up type veth peer name uplink; ip link set uplink up
		ip addr add 192.168.6.2/24 dev private; ip addr add 172.16.0.2/24 dev uplink`)
	n.onRouter("for a in " + ownAddr + " 10.9.0.100; do ip neigh add $a dev lan lladdr " + interfaceMAC.String() + "; done; " +
		"ip addr add " + remoteSource + " dev lo; ip addr add " + privateSource + " dev lo")
}

// expectArrival checks whether a datagram of the router reaches a socket of the director.
func (n *neighbourhood) expectArrival(want bool, from, to string) {
	n.Helper()
	c, err := net.ListenPacket("udp", to+":9")
	must(n.T, err)
	defer c.Close()
	arrives := func() bool {
		must(n.T, testnet.Within(n.router, func() error { sendDatagram(from, to); return nil }))
		c.SetReadDeadline(time.Now().Add(100 * time.Millisecond))
		_, _, err := c.ReadFrom(make([]byte, 1))
		return err == nil
	}
	if want {
		testnet.Await(n.T, "a datagram from "+from+" reaches "+to, arrives)
	} else if arrives() {
		n.Errorf("a datagram from %s has reached %s", from, to)
	}
}

func (n *neighbourhood) reconcile(l *LAN) {
	n.Helper()
	outcome, err := desired.Reconcile(l)
	if must(n.T, err); len(outcome.RemainingDifferences) > 0 {
		n.Fatalf("%+v", outcome)
	}
}

func TestStrictRPFilterStaysStrictAndPassesAnswersToOwnCalls(t *testing.T) {
	inNeighbourhood(t, func(n *neighbourhood) {
		n.addStrictNetworks()
		// Release 0.6.0 has made the filter loose, and was killed.
		stateFile := filepath.Join(t.TempDir(), "state")
		must(t, os.WriteFile(stateFile, []byte(`{"Sysctls":{"net/ipv4/conf/eth0/rp_filter":{"Old":"0","New":"2"}}}`), 0o600))
		n.run("sysctl -qw net.ipv4.conf.eth0.rp_filter=2; ip route add default via " + routerAddr4)
		n.expectArrival(true, privateSource, ownAddr)
		l := n.openWithCalls(stateFile)
		defer l.Close()
		n.reconcile(l)
		for _, to := range []string{ownAddr, vip.String()} {
			n.expectArrival(true, remoteSource, to)
			n.expectArrival(false, privateSource, to)
		}
		if tables := n.run("nft list tables"); strings.Contains(tables, sourceGuardName) {
			t.Errorf("each packet pays for a needless table:\n%s", tables)
		}

		call, err := net.Dial("udp", "10.9.0.100:53")
		must(t, err)
		defer call.Close()
		n.onRouter("ip addr add 10.9.0.100 dev lo")
		must(t, testnet.Within(n.router, func() error {
			c, err := net.DialUDP("udp", call.RemoteAddr().(*net.UDPAddr), call.LocalAddr().(*net.UDPAddr))
			if err != nil {
				return err
			}
			_, err = c.Write([]byte{0})
			return errors.Join(err, c.Close())
		}))
		call.SetReadDeadline(time.Now().Add(5 * time.Second))
		if _, err := call.Read(make([]byte, 1)); err != nil {
			t.Errorf("a real server's answer: %v", err)
		}
	})
}

func TestDefaultRouteOnOtherInterfaceAdmitsOnlyItsClients(t *testing.T) {
	inNeighbourhood(t, func(n *neighbourhood) {
		need.KernelOptions(t, "NFT_FIB_IPV4")
		n.addStrictNetworks()
		n.run("ip route add default via 172.16.0.1")
		stateFile := filepath.Join(t.TempDir(), "state")
		l := n.openWithCalls(stateFile)
		check := func() {
			n.Helper()
			n.reconcile(l)
			n.expectArrival(true, remoteSource, vip.String())
			n.expectArrival(true, routerAddr4, ownAddr)
			n.expectArrival(false, remoteSource, ownAddr)
			n.expectArrival(false, privateSource, vip.String())
			n.expectArrival(false, privateSource, ownAddr)
			n.expectArrival(true, routerAddr4, "10.9.0.255")
			n.expectArrival(false, privateSource, "10.9.0.255")
		}
		checkNothingIsLeft := func() {
			n.Helper()
			if tables := n.run("nft list tables"); strings.Contains(tables, sourceGuardName) || sysctl.Value(rpFilterPath("eth0")) != "0" {
				t.Errorf("rp_filter is %s, beside\n%s", sysctl.Value(rpFilterPath("eth0")), tables)
			}
		}
		check()
		n.run("nft flush ruleset")
		n.expectArrival(true, privateSource, ownAddr)
		check()
		l.crash()
		l = n.openWithCalls(stateFile)
		check()

		n.run("ip route replace default via " + routerAddr4)
		n.reconcile(l)
		checkNothingIsLeft()
		n.run("ip route replace default via 172.16.0.1")
		check()
		must(t, l.Close())
		checkNothingIsLeft()
	})
}

func TestOperatorsLooseRPFilterGetsNoGuard(t *testing.T) {
	inNeighbourhood(t, func(n *neighbourhood) {
		n.addStrictNetworks()
		n.run("ip route add default via 172.16.0.1; sysctl -qw net.ipv4.conf.eth0.rp_filter=2")
		l := n.openWithCalls("")
		n.expectArrival(true, privateSource, ownAddr)
		must(t, l.Close())
		n.expectArrival(true, privateSource, ownAddr)
	})
}

func TestSavedSourceGuardLoads(t *testing.T) {
	nfts := nfttest.DebianReleases(t)
	inNeighbourhood(t, func(n *neighbourhood) {
		n.addStrictNetworks()
		n.run("ip route add default via 172.16.0.1")
		l := n.openWithCalls("")
		defer l.Close()
		must(t, nfts.CheckRuleset())
	})
}
