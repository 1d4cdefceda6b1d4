package tcpconns

import (
	"io"
	"net"
	"net/netip"
	"strings"
	"testing"

	"saru/internal/saru/settings"
	"saru/test/lib/need"
)

func listen(t *testing.T, network, at string) (_ io.Closer, port uint16) {
	if strings.HasPrefix(network, "udp") {
		c, err := net.ListenPacket(network, at)
		if err != nil {
			t.Fatal(err)
		}
		return c, c.LocalAddr().(*net.UDPAddr).AddrPort().Port()
	}
	ln, err := net.Listen(network, at)
	if err != nil {
		t.Fatal(err)
	}
	return ln, ln.Addr().(*net.TCPAddr).AddrPort().Port()
}

func TestListenerCountsOnlyWhereItServes(t *testing.T) {
	need.KernelOptions(t, "INET_DIAG", "INET_UDP_DIAG")
	for _, protocol := range []string{"tcp", "udp"} {
		for _, c := range []struct{ family, bound, vips, want string }{
			{"4", "127.0.0.77:0", "127.0.0.77/32", "127.0.0.77"},
			{"4", "127.0.0.77:0", "127.0.0.78/32", ""},
			{"4", "127.0.0.77:0", "127.0.0.0/24", "127.0.0.77"},
			{"4", "0.0.0.0:0", "192.0.2.1/32", "192.0.2.1"},
			{"4", "0.0.0.0:0", "2001:db8::1/128", ""},
			{"", ":0", "192.0.2.1/32", "192.0.2.1"},
			{"6", "[::]:0", "2001:db8::1/128", "2001:db8::1"},
			{"6", "[::]:0", "192.0.2.1/32", ""},
			{"6", "[::1]:0", "2001:db8::1/128", ""},
		} {
			socket, port := listen(t, protocol+c.family, c.bound)
			check := func(v settings.Service, want string) {
				wantAddr, _ := netip.ParseAddr(want)
				if got, err := FindListener(v, []netip.Prefix{netip.MustParsePrefix(c.vips)}); err != nil || got.Addr != wantAddr {
					t.Errorf("%s %+v: found %v for %+v (%v), want %q", protocol, c, got.Addr, v, err, want)
				}
			}
			v := settings.Service{Port: port, IsUDP: protocol == "udp"}
			check(v, c.want)
			check(settings.Service{Addr: netip.MustParseAddr("2001:db8::1"), Port: 1, IsUDP: v.IsUDP}, "")
			socket.Close()
			check(v, "")
		}
	}
}

func TestListenerHasBacklogUntilServerAccepts(t *testing.T) {
	need.KernelOptions(t, "INET_DIAG")
	socket, port := listen(t, "tcp4", "127.0.0.77:0")
	defer socket.Close()
	v := settings.Service{Addr: netip.MustParseAddr("127.0.0.77"), Port: port}
	check := func(want bool) {
		t.Helper()
		if got, err := FindListener(v, nil); err != nil || got.HasBacklog != want {
			t.Errorf("found %+v (%v), want a backlog: %v", got, err, want)
		}
	}
	check(false)
	client, err := net.Dial("tcp4", v.String())
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	check(true)
	accepted, err := socket.(net.Listener).Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer accepted.Close()
	check(false)
}

// The host's list of addresses lacks 127.0.0.77, so that address stands for another host.
func TestConnectionCountsOnlyForItsOwner(t *testing.T) {
	need.KernelOptions(t, "INET_DIAG")
	socket, port := listen(t, "tcp4", "0.0.0.0:0")
	defer socket.Close()
	listener, err := FindListener(settings.Service{Addr: netip.MustParseAddr("127.0.0.1"), Port: port}, nil)
	if err != nil {
		t.Fatal(err)
	}
	own := listener.Owner
	for _, to := range []string{"127.0.0.1", "127.0.0.77"} {
		conn, err := net.Dial("tcp4", netip.AddrPortFrom(netip.MustParseAddr(to), port).String())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		for owner, want := range map[Owner]bool{own: to == "127.0.0.77", {own.uid + 1, own.cgroupID}: false, {own.uid, own.cgroupID + 1}: false} {
			if got, err := HasConnectionTo(port, owner); err != nil || got != want {
				t.Errorf("with a connection to %s, %+v has one: %t, %v", to, owner, got, err)
			}
		}
	}
}
