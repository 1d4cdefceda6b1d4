package peer

import (
	"net/netip"
	"testing"
)

// The sockets keep their source address, from which peers on another network cannot be reached.
func TestSetPeersRefusesPeersOnAnotherNetwork(t *testing.T) {
	list := func(addr string) []netip.AddrPort { return []netip.AddrPort{netip.MustParseAddrPort(addr + ":9")} }
	u, err := NewUDP(UDPConfig{Group: netip.MustParseAddrPort("239.0.0.1:0"), Peers: list("127.0.0.2")})
	if err != nil {
		t.Fatal(err)
	}
	defer u.Close()
	if !u.SetPeers(list("127.0.0.3")) {
		t.Error("a peer on the same network is refused")
	}
	if u.SetPeers(list("192.0.2.1")) {
		t.Error("a peer on another network is accepted")
	}
}
