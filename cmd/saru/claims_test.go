package main

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"syscall"
	"testing"
	"time"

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
