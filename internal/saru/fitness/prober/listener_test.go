package prober

import (
	"net"
	"net/netip"
	"testing"

	"saru/internal/saru/fitness/proberules"
	"saru/internal/saru/settings"
	"saru/test/need"
)

func TestListenerCountsOnlyOnVirtualAddressAndProbedPort(t *testing.T) {
	need.KernelOptions(t, "INET_DIAG")
	ln, err := net.Listen("tcp4", "127.0.0.77:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	port := ln.Addr().(*net.TCPAddr).AddrPort().Port()
	check := func(vips string, want proberules.ListenerState, ports ...uint16) {
		t.Helper()
		if got := findListener(&settings.Share{VIPs: []netip.Prefix{netip.MustParsePrefix(vips)}, ProbePorts: ports}); got != want {
			t.Errorf("%s, ports %v: state %d, want %d", vips, ports, got, want)
		}
	}
	check("127.0.0.77/32", proberules.Listening, 1, port)
	check("127.0.0.0/24", proberules.Listening, port)
	check("127.0.0.78/32", proberules.NotListening, port)
	check("127.0.0.77/32", proberules.NotListening, 1)
	check("127.0.0.77/32", proberules.ListenerUnknown)
	ln.Close()
	check("127.0.0.77/32", proberules.NotListening, port)
}
