package main

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/vishvananda/netns"

	"saru/partition/lan"
	"saru/test/need"
)

// A former owner that hangs or was killed still has the virtual addresses on its interface. Its
// kernel neither answers for them nor claims them when it asks for a neighbour.
func TestFormerOwnersKernelClaimsNothing(t *testing.T) {
	need.Kernel(t, need.Cluster)
	l := newModeLab(t, 1, "mode = \"single\"\nlocal = \"owner\"")
	d1 := l.nodes[0]
	d1.start()
	l.checkOwner(d1)
	for _, signal := range []syscall.Signal{syscall.SIGSTOP, syscall.SIGKILL} {
		d1.signal(signal)
		if addrs := l.run(d1.ns, "ip addr show dev eth0"); !strings.Contains(addrs, vip4) || !strings.Contains(addrs, vip6) {
			t.Fatalf("%v: the addresses are gone:\n%s", signal, addrs)
		}
		own := netip.MustParseAddr(d1.addr)
		l.eventually("only the director's own address is answered for", func() (complaint string) {
			l.must(inNamespace(l.host, func() error {
				found, err := lan.Probe(context.Background(), "eth0", []netip.Addr{netip.MustParseAddr(vip4), netip.MustParseAddr(vip6), own}, 300*time.Millisecond)
				if len(found) != 1 || found[own] == nil {
					complaint = fmt.Sprint("answers: ", found)
				}
				return err
			}))
			return complaint
		})
		l.run(l.host, "ip neigh flush all")
		l.run(d1.ns, "ip neigh flush all")
		for vip, host := range map[string]string{vip4: "10.9.0.9", vip6: "2001:db8:9::9"} {
			l.eventually("the director resolves the host", func() string {
				l.must(inNamespace(d1.ns, func() error { return sendOneDatagram(vip, host) }))
				if !strings.Contains(l.run(d1.ns, "ip neigh show "+host), "lladdr") {
					return host + " has no MAC"
				}
				return ""
			})
			if entry := l.run(l.host, "ip neigh show "+vip); strings.Contains(entry, "lladdr") {
				t.Errorf("%v: the host has learnt %s", signal, entry)
			}
		}
	}
}

// A router pair shares the link-local address that hosts have as their gateway. The same address
// on another link of a director is not affected.
func TestLinkLocalAddressMovesWithOwner(t *testing.T) {
	const gateway = "fe80::1"
	l := newModeLab(t, 2, "mode = \"single\"\nlocal = \"owner\"\nprefer = [\"d1\"]")
	l.editConfig(fmt.Sprintf("%q]", vip6), fmt.Sprintf(`%q, "%s/64"]`, vip6, gateway))
	d1, d2 := l.nodes[0], l.nodes[1]
	container := l.newNS()
	l.run(d2.ns, fmt.Sprintf("ip link add box0 up type veth peer name eth0 netns /proc/%d/fd/%d", os.Getpid(), int(container)))
	l.run(d2.ns, "ip addr add "+gateway+"/64 dev box0 nodad")
	l.run(container, "ip link set eth0 up")
	awaitGateway := func(ns netns.NsHandle, mac string) {
		t.Helper()
		l.eventually("the gateway is at "+mac, func() string {
			// Sending fails until the interface's own address is usable.
			_ = inNamespace(ns, func() error { return sendOneDatagram("", gateway+"%"+indexOfEth0()) })
			if entry := l.run(ns, "ip neigh show "+gateway); !strings.Contains(entry, mac) {
				return "the entry is " + entry
			}
			return ""
		})
	}
	d1.start()
	l.checkOwner(d1)
	d2.start()
	d2.await(isServedBy("d1"), hasStandby("d2"))
	awaitGateway(l.host, d1.macOf("eth0"))
	awaitGateway(container, d2.macOf("box0"))
	d1.awaitExit("health", 0, "")
	d1.kill()
	l.checkOwner(d2)
	awaitGateway(l.host, d2.macOf("eth0"))
	if st, err := d2.status(); err != nil || len(st.LANFaults) > 0 {
		t.Errorf("faults of the new owner: %+v, %v", st, err)
	}
}

// indexOfEth0 returns a zone for the thread's namespace. Package net caches the zones' names.
func indexOfEth0() string {
	ifi, err := net.InterfaceByName("eth0")
	if err != nil {
		return ""
	}
	return fmt.Sprint(ifi.Index)
}

// sendOneDatagram sends to the discard port. The socket is not connected, so an answer has no effect.
func sendOneDatagram(from, to string) error {
	c, err := net.ListenUDP("udp", &net.UDPAddr{IP: net.ParseIP(from)})
	if err != nil {
		return err
	}
	defer c.Close()
	_, err = c.WriteToUDPAddrPort([]byte{0}, netip.AddrPortFrom(netip.MustParseAddr(to), 9))
	return err
}
