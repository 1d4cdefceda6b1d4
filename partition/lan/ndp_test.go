package lan

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/hex"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"saru/internal/kernel/sock"
)

var (
	vip6   = netip.MustParseAddr("2001:db8:9::100")
	asker6 = netip.MustParseAddr("2001:db8:9::1")
)

// goldenSolicitation is a frame in which 2001:db8:9::1 asks for 2001:db8:9::100 (RFC 4861
// section 4.3).
const goldenSolicitation = "3333ff000100" + "020000000002" + "86dd" +
	"6000000000203aff" + "20010db8000900000000000000000001" + "ff0200000000000000000001ff000100" +
	"8700" + "1a18" + "00000000" + "20010db8000900000000000000000100" + "0101020000000002"

func mustDecodeHex(t testing.TB, text string) []byte {
	b, err := hex.DecodeString(text)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func TestNDFrameMatchesGoldenBytesAndIsValidated(t *testing.T) {
	frame := mustDecodeHex(t, goldenSolicitation)
	want := ndPacket{icmpType: neighbourSolicitation, src: asker6, dst: sock.SolicitedNodeGroup(vip6), target: vip6, mac: askerMAC}
	if got := want.appendFrame(nil, multicastMAC(sock.SolicitedNodeGroup(vip6)), askerMAC); !bytes.Equal(got, frame) {
		t.Errorf("got\n%x\nwant\n%x", got, frame)
	}
	if got, err := parseND(append(bytes.Clone(frame), 0, 0)); err != nil || got != want {
		t.Errorf("%+v, %v", got, err)
	}
	for what, change := range map[string]func(b []byte) []byte{
		"hop limit 254":        func(b []byte) []byte { b[21] = 254; return b },
		"wrong checksum":       func(b []byte) []byte { b[56]++; return b },
		"a router's":           func(b []byte) []byte { b[54] = 133; return b },
		"code 1":               func(b []byte) []byte { b[55] = 1; return b },
		"cut off":              func(b []byte) []byte { return b[:len(b)-1] },
		"no target":            func(b []byte) []byte { b[19] = 8; return b },
		"option of no length":  func(b []byte) []byte { b[79] = 0; return b },
		"option beyond it all": func(b []byte) []byte { b[79] = 2; return b },
		"IPv4":                 func(b []byte) []byte { b[12], b[13] = 8, 0; return b },
		"empty":                func([]byte) []byte { return nil },
	} {
		if p, err := parseND(change(bytes.Clone(frame))); err == nil {
			t.Errorf("%s: read as %+v", what, p)
		}
	}
}

func FuzzParseND(f *testing.F) {
	f.Add(mustDecodeHex(f, goldenSolicitation))
	f.Add((&ndPacket{icmpType: neighbourAdvertisement, src: vip6, dst: allNodesGroup, target: vip6, mac: askerMAC}).appendFrame(nil, broadcastMAC, askerMAC))
	f.Fuzz(func(t *testing.T, b []byte) {
		p, err := parseND(b)
		if err != nil || len(b) < ndFrameLen {
			return
		}
		again, err := parseND(p.appendFrame(nil, [6]byte(b), [6]byte(b[6:])))
		if again.flags = p.flags; err != nil || again != p {
			t.Errorf("%+v became %+v, %v", p, again, err)
		}
	})
}

// An advertisement carries the shared MAC, and is sent from the interface's own MAC. The
// kernel sends no advertisement itself.
func TestAdvertisementCarriesSharedMAC(t *testing.T) {
	t.Run("virtual IP", func(t *testing.T) { testSolicitationIsAnswered(t, false, 0x20) })
	t.Run("gateway", func(t *testing.T) { testSolicitationIsAnswered(t, true, 0xa0) })
}

func testSolicitationIsAnswered(t *testing.T, router bool, flags byte) {
	inNamespace(t, func(t *testing.T) {
		refused := netip.MustParseAddr("2001:db8:9::66")
		cfg := testConfig()
		cfg.VIPs, cfg.Router = hostPrefixes(vip, vip6), router
		cfg.Answer = func(sender netip.Addr) bool { return sender != refused }
		l, err := Open(cfg)
		must(t, err)
		ifi, err := net.InterfaceByName("wire")
		must(t, err)
		w, err := openNDSocket(ifi)
		must(t, err)
		defer w.Close()
		ctx, cancel := context.WithCancel(context.Background())
		done := make(chan error, 1)
		go func() { done <- l.Run(ctx) }()
		<-l.Ready()

		solicit := func(src, target netip.Addr, mac [6]byte) {
			p := ndPacket{icmpType: neighbourSolicitation, src: src, dst: sock.SolicitedNodeGroup(target), target: target, mac: mac}
			_, err := w.Write(p.appendFrame(nil, multicastMAC(p.dst), askerMAC))
			must(t, err)
		}
		solicit(asker6, netip.MustParseAddr("2001:db8:9::101"), askerMAC)
		solicit(refused, vip6, askerMAC)
		// This sender claims the VIP.
		solicit(vip6, netip.MustParseAddr("2001:db8:9::7"), askerMAC)
		solicit(asker6, vip6, askerMAC)
		_, err = w.Write(signedSolicitation(t, asker6, vip6))
		must(t, err)
		// This is duplicate address detection.
		solicit(unspecifiedIPv6, vip6, [6]byte{})
		own6 := [6]byte(interfaceMAC)
		for _, want := range []struct {
			dst [6]byte
			ndPacket
		}{
			{askerMAC, ndPacket{neighbourAdvertisement, ndFlagSolicited | flags, vip6, asker6, vip6, [6]byte(sharedMAC)}},
			{askerMAC, ndPacket{neighbourAdvertisement, ndFlagSolicited | flags, vip6, asker6, vip6, [6]byte(sharedMAC)}},
			{multicastMAC(allNodesGroup), ndPacket{neighbourAdvertisement, flags, vip6, allNodesGroup, vip6, [6]byte(sharedMAC)}},
		} {
			frame := nextAdvertisement(t, w)
			p, err := parseND(frame)
			must(t, err)
			if p != want.ndPacket || [6]byte(frame) != want.dst || [6]byte(frame[6:]) != own6 {
				t.Errorf("got %+v in % x", p, frame[:12])
			}
		}
		must(t, l.Announce())
		if p, err := parseND(nextAdvertisement(t, w)); err != nil || p.target != vip6 || p.flags != flags || p.mac != [6]byte(sharedMAC) {
			t.Errorf("announced %+v, %v", p, err)
		}
		cancel()
		must(t, <-done)
		if got := l.Stats(); got != (Stats{Requests: 4, Answers: 3, Conflicts: 1}) {
			t.Errorf("%+v", got)
		}
		must(t, l.Close())
	})
}

// The socket filter drops neighbour discovery between other hosts, even for a share with many
// addresses.
func TestSocketFilterDropsUnrelatedND(t *testing.T) {
	inNamespace(t, func(t *testing.T) {
		at := netip.MustParseAddr
		about := []netip.Prefix{netip.MustParsePrefix("2001:db8:7:8000::/52"), netip.MustParsePrefix("10.9.8.0/21")}
		for i := range 62 {
			about = append(about, hostPrefixes(netip.AddrFrom16([16]byte{0x20, 1, 0xd, 0xb8, 15: byte(100 + i)}))...)
		}
		open := func(name string, about ...netip.Prefix) *os.File {
			ifi, err := net.InterfaceByName(name)
			must(t, err)
			f, err := openNDSocket(ifi, about...)
			must(t, err)
			must(t, f.SetReadDeadline(time.Now().Add(5*time.Second)))
			return f
		}
		f, w := open("eth0", about...), open("wire")
		defer f.Close()
		defer w.Close()
		send := func(p ndPacket) {
			_, err := w.Write(p.appendFrame(nil, multicastMAC(allNodesGroup), askerMAC))
			must(t, err)
		}
		router, buf := at("2001:db8::1"), make([]byte, maxFrameLen)
		for range 100 {
			send(ndPacket{icmpType: neighbourSolicitation, src: router, dst: allNodesGroup, target: at("2001:db8::5a"), mac: askerMAC})
			send(ndPacket{icmpType: neighbourAdvertisement, src: router, dst: allNodesGroup, target: at("2001:db8:7:9000::"), mac: askerMAC})
		}
		for _, p := range []ndPacket{
			{icmpType: neighbourSolicitation, src: router, dst: allNodesGroup, target: at("2001:db8::a1"), mac: askerMAC},
			{icmpType: neighbourAdvertisement, src: router, dst: allNodesGroup, target: at("2001:db8:7:8fff::1"), mac: askerMAC},
			{icmpType: neighbourSolicitation, src: at("2001:db8::64"), dst: allNodesGroup, target: router, mac: askerMAC},
		} {
			send(p)
			n, err := f.Read(buf)
			must(t, err)
			if got, err := parseND(buf[:n]); err != nil || got != p {
				t.Errorf("%+v came, %v; want %+v", got, err, p)
			}
		}
	})
}

// signedSolicitation returns a solicitation with an option as large as a signature (RFC 3971
// section 5.1). A receiver that does not check signatures must ignore the option.
func signedSolicitation(t *testing.T, src, target netip.Addr) []byte {
	const units, optionCGA = 24, 11
	p := ndPacket{icmpType: neighbourSolicitation, src: src, dst: sock.SolicitedNodeGroup(target), target: target, mac: askerMAC}
	frame := append(p.appendFrame(nil, multicastMAC(p.dst), askerMAC), optionCGA, units)
	frame = append(frame, make([]byte, units*8-2)...)
	binary.BigEndian.PutUint16(frame[18:], uint16(len(frame)-ndHeaderOffset))
	frame[56], frame[57] = 0, 0
	binary.BigEndian.PutUint16(frame[56:], icmpChecksum(frame))
	if _, err := parseND(frame); err != nil {
		t.Error(err)
	}
	return frame
}

// nextAdvertisement returns the next neighbour advertisement for the virtual address. It skips
// those that the kernel sends for its own addresses.
func nextAdvertisement(t *testing.T, w *os.File) []byte {
	must(t, w.SetReadDeadline(time.Now().Add(5*time.Second)))
	buf := make([]byte, 256)
	for {
		n, err := w.Read(buf)
		must(t, err)
		if p, err := parseND(buf[:n]); err == nil && p.icmpType == neighbourAdvertisement && p.target == vip6 {
			return buf[:n]
		}
	}
}

// An IPv6 address, its multicast group and a network of each family are present while the LAN
// is open. A clean stop removes them, even after a crash in between.
func TestIPv6AddressesAndNetworksAreRemovedAfterCrash(t *testing.T) {
	inNamespace(t, func(t *testing.T) {
		show := func() string {
			var all []string
			for _, args := range []string{"-6 addr show dev lo", "route show table local", "-6 route show table local", "maddr show dev eth0"} {
				out, err := exec.Command("ip", strings.Fields(args)...).CombinedOutput()
				if err != nil {
					t.Errorf("%s: %v: %s", args, err, out)
				}
				all = append(all, string(out))
			}
			return strings.Join(all, "\n")
		}
		cfg := testConfig()
		cfg.VIPs = append(hostPrefixes(vip, vip6), netip.MustParsePrefix("10.9.7.0/24"), netip.MustParsePrefix("2001:db8:7::/64"))
		cfg.State = filepath.Join(t.TempDir(), "lan.json")
		crashed, err := Open(cfg)
		must(t, err)
		ours := []string{
			"2001:db8:9::100/128 scope global nodad deprecated", "local 10.9.7.0/24 dev lo proto 201", "local 2001:db8:7::/64 dev lo proto 201",
			"inet6 ff02::1:ff00:100",
		}
		now := show()
		for _, want := range ours {
			if !strings.Contains(now, want) {
				t.Errorf("%q is not in:\n%s", want, now)
			}
		}
		if hosts, err := HostAddrs(); err != nil || slices.Contains(hosts, vip) || slices.Contains(hosts, vip6) || !slices.Contains(hosts, netip.MustParseAddr("127.0.0.1")) {
			t.Errorf("addresses of this machine: %v, %v", hosts, err)
		}
		crashed.crash()
		l, err := Open(cfg)
		must(t, err)
		must(t, l.Close())
		after := show()
		for _, gone := range ours {
			if strings.Contains(after, gone) {
				t.Errorf("%q is left in:\n%s", gone, after)
			}
		}
	})
}

// Close leaves a network's local route if the operator had added it.
func TestCloseLeavesOperatorsRoute(t *testing.T) {
	inNamespace(t, func(t *testing.T) {
		lo, err := netlink.LinkByName("lo")
		must(t, err)
		network := netip.MustParsePrefix("10.9.7.0/24")
		mine := localRoute(lo, network)
		mine.Protocol = unix.RTPROT_STATIC
		must(t, netlink.RouteAdd(mine))
		cfg := testConfig()
		cfg.VIPs = []netip.Prefix{network}
		l, err := Open(cfg)
		must(t, err)
		must(t, l.Close())
		must(t, netlink.RouteDel(mine))
	})
}
