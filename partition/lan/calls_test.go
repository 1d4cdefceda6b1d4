package lan

import (
	"fmt"
	"net/netip"
	"path/filepath"
	"strings"
	"testing"

	"github.com/vishvananda/netlink"

	"saru/internal/desired"
	"saru/internal/kernel/iproute"
	"saru/internal/kernel/sysctl"
	"saru/test/lib/need"
)

const addOwnAddrs = "ip addr add 10.9.0.2/24 dev eth0; ip addr add 2001:db8:9::2/64 dev eth0 nodad"

func (n *neighbourhood) openWithCalls(stateFile string) *LAN {
	need.KernelOptions(n.T, "NFT_FIB_IPV4")
	l, err := Open(Config{Interface: "eth0", VIPs: hostPrefixes(vip, vip6), MAC: sharedMAC, CallsFrom: "eth0", State: stateFile})
	must(n.T, err)
	return l
}

// describeCalls returns the kernel's state for the host's own calls, and for the virtual addresses.
func (n *neighbourhood) describeCalls() string {
	return n.run("nft list tables; ip route show table all | sed -n /[.:]100/p; sysctl net.ipv4.conf.eth0.accept_local")
}

func TestOwnCallsFollowChangesAndLeaveNothing(t *testing.T) {
	inNeighbourhood(t, func(n *neighbourhood) {
		n.run(addOwnAddrs)
		before := n.describeCalls()
		stateFile := filepath.Join(t.TempDir(), "state")
		l := n.openWithCalls(stateFile)
		awaitSource := func(after string, host int) {
			n.await("the calls work after "+after, func() bool {
				_, err := desired.Reconcile(l)
				must(t, err)
				got := n.run("ip addr show dev lo; ip route get 10.9.0.100; ip route get 2001:db8:9::100") + n.describeCalls()
				for _, want := range []string{"100/32", "100/128", fmt.Sprint("lo src 10.9.0.", host), fmt.Sprint("src 2001:db8:9::", host), "saru_calls", "= 1"} {
					if !strings.Contains(strings.ReplaceAll(got, " table local", ""), want) {
						return false
					}
				}
				return !strings.Contains(got, "src 2001:db8:9::100")
			})
		}
		for _, damage := range []string{
			"true", "nft flush ruleset", "sysctl -qw net.ipv4.conf.eth0.accept_local=0", "ip addr del 10.9.0.100/32 dev lo",
			"ip addr del 2001:db8:9::100/128 dev lo", "ip -6 route flush table local proto 204", "ip link set lo down; ip link set lo up",
		} {
			n.run(damage)
			awaitSource(damage, 2)
		}
		n.run("ip addr flush dev eth0 scope global; " + strings.ReplaceAll(addOwnAddrs, "2/", "7/"))
		awaitSource("a new address", 7)
		must(t, l.Close())
		if got := n.describeCalls(); got != before {
			t.Errorf("Close has left:\n%s", got)
		}

		l = n.openWithCalls(stateFile)
		awaitSource("a restart", 7)
		l.crash()
		changes, err := OpenChanges(stateFile)
		must(t, err)
		_, err = changes.Tidy()
		must(t, err)
		if got := n.describeCalls(); got != before {
			t.Errorf("Tidy has left:\n%s", got)
		}
	})
}

func TestOnlyAnswersComeFromLocalAddresses(t *testing.T) {
	inNeighbourhood(t, func(n *neighbourhood) {
		n.run(addOwnAddrs)
		l := n.openWithCalls("")
		defer l.Close()
		n.run(`nft 'add table ip test { set ports { type inet_service; flags dynamic; }
			chain in { type filter hook input priority 200; meta l4proto { tcp, udp } add @ports { th dport }; }; }'`)
		n.onRouter(`ip addr add 10.9.0.100 dev lo; ip route add 10.9.0.2 dev lan src 10.9.0.100
			ip neigh add 10.9.0.2 dev lan lladdr ` + interfaceMAC.String())
		var ports string
		n.await("an answer arrives", func() bool {
			n.onRouter("timeout 0.1 bash -c ': >/dev/tcp/10.9.0.2/50001' || bash -c 'echo >/dev/udp/10.9.0.2/161; echo >/dev/udp/10.9.0.2/50000'")
			ports = n.run("nft -n list set ip test ports")
			return strings.Contains(ports, "50000")
		})
		if strings.Contains(ports, "161") || strings.Contains(ports, "50001") {
			t.Errorf("a request from a local address came in:\n%s", ports)
		}
	})
}

func TestOwnCallsLeaveOperatorsSettings(t *testing.T) {
	inNeighbourhood(t, func(n *neighbourhood) {
		n.run(addOwnAddrs + `; ip addr add 10.9.0.100 dev lo; ip addr add 2001:db8:9::100 dev lo nodad; ip addr add 10.9.0.8/24 dev eth0
			ip route replace local 10.9.0.100 dev lo src 10.9.0.8`)
		must(t, sysctl.Write(acceptLocalPath("eth0"), "1"))
		n.await("the IPv6 address is usable", func() bool { return strings.Contains(n.describeCalls(), "local 2001") })
		before := n.describeCalls()
		l := n.openWithCalls("")
		if got := n.describeCalls(); !strings.HasSuffix(got, before) || strings.Contains(got, "saru_calls") || strings.Contains(got, "proto 204") {
			t.Errorf("Open has made:\n%s", got)
		}
		must(t, l.Close())
		if got := n.describeCalls(); got != before {
			t.Errorf("Close has left:\n%s", got)
		}
	})
}

// A notify script may add such a route, and leave its removal to the kernel.
func TestRouteFromVIPEndsWithVIP(t *testing.T) {
	for name, isOnOwner := range map[string]bool{"lo": false, "owner": true} {
		t.Run(name, func(t *testing.T) {
			inNeighbourhood(t, func(n *neighbourhood) {
				n.run(addOwnAddrs)
				vips := hostPrefixes(vip)
				floating := iproute.Address{Prefix: vips[0], Device: "eth0"}
				if isOnOwner {
					must(t, floating.Add(nil))
				}
				l, err := Open(Config{Interface: "eth0", VIPs: vips, MAC: sharedMAC, CallsFrom: "eth0", CallerMakesVIPsLocal: isOnOwner})
				must(t, err)
				n.run("ip route add 10.77.0.0/16 dev eth0 src 10.9.0.100")
				if isOnOwner {
					must(t, floating.Delete(new(netlink.Handle)))
				}
				must(t, l.Close())
				if routes := n.run("ip route"); strings.Contains(routes, "10.77.") {
					t.Errorf("a route has outlasted its source:\n%s", routes)
				}
			})
		})
	}
}

func TestOwnCallsReachAddressOfAnotherProgramOnceItIsAdopted(t *testing.T) {
	inNeighbourhood(t, func(n *neighbourhood) {
		n.run(addOwnAddrs + "; ip addr add 10.9.0.100 dev eth0")
		changes, err := OpenChanges("")
		must(t, err)
		vips := hostPrefixes(vip)
		l, err := Open(Config{Interface: "eth0", VIPs: vips, MAC: sharedMAC, CallsFrom: "eth0", CallerMakesVIPsLocal: true, Changes: changes, Kept: true})
		must(t, err)
		defer l.Close()
		callsFromVIP := func() bool {
			_, err := desired.Reconcile(l)
			must(t, err)
			return strings.Contains(n.run("ip route get 10.9.0.100"), "src 10.9.0.100")
		}
		if !callsFromVIP() {
			t.Error("another program's address has got a route")
		}
		changes.NoteAdoption(func() map[netip.Addr]bool { return map[netip.Addr]bool{vips[0].Addr(): true} })
		if callsFromVIP() {
			t.Error("a real server would answer its own address")
		}
	})
}

func TestRouteOfOwnCallsHidesNoStrayAddress(t *testing.T) {
	inNeighbourhood(t, func(n *neighbourhood) {
		n.run(addOwnAddrs)
		l := n.openWithCalls("")
		defer l.Close()
		for want, command := range []string{"true", "ip addr add 10.9.0.100 dev eth0"} {
			n.run(command)
			if strays, err := l.VIPsOnInterface(); len(strays) != want || err != nil {
				t.Errorf("after %q the interface has %v: %v", command, strays, err)
			}
		}
	})
}
