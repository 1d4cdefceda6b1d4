package firstpacket

import (
	"net"
	"net/netip"
	"os/exec"
	"sync"
	"testing"

	"saru/internal/desired"
	"saru/test/need"
	"saru/test/testnet"
)

// A firewall's reload takes the table and the packets that are held. The table is
// restored, and the packets are counted.
func TestFirewallReload(t *testing.T) {
	need.Guest(t, need.CountedClock)
	lan := testnet.NewLAN(t, 2)
	in := func(node int, f func() error) {
		t.Helper()
		if err := testnet.Within(lan.Nodes[node], f); err != nil {
			t.Fatal(err)
		}
	}
	const router, client = 0, 1
	target := netip.MustParseAddrPort("10.98.0.1:80")
	held := make(chan Packet, 64)
	var g *Gate
	if err := testnet.Within(lan.Nodes[router], func() (err error) { g, err = Open(func(p Packet) { held <- p }); return err }); err != nil {
		t.Skipf("this kernel cannot hold packets: %v", err)
	}
	var running sync.WaitGroup
	running.Go(func() { g.Run(t.Context()) })
	t.Cleanup(func() { running.Wait(); in(router, g.Close) })
	in(router, func() error { return g.SetTargets(map[netip.AddrPort]struct{}{target: {}}) })
	in(router, exec.Command("sh", "-ec", "sysctl -qw net.ipv4.ip_forward=1; ip link add out0 up type veth; ip link set veth0 up; ip route add 10.98.0.1 dev out0").Run)
	in(client, exec.Command("ip", "route", "add", "10.98.0.1", "via", "10.97.0.1").Run)
	running.Go(func() {
		testnet.Within(lan.Nodes[client], func() error {
			_, err := new(net.Dialer).DialContext(t.Context(), "tcp", target.String()) // repeats its SYN
			return err
		})
	})
	for n, reload := range []string{"flush ruleset", "add table inet syncd_defer { flags dormant; }"} {
		testnet.Await(t, "a SYN is held", func() bool { return len(held) > 0 })
		in(router, exec.Command("nft", reload).Run)
		in(router, func() error { return g.Accept((<-held).ID) })
		testnet.Await(t, "its loss is counted", func() bool { return g.Dropped() == uint64(n+1) })
		in(router, func() error {
			f, err := desired.Reconcile(g.Table())
			if len(f.Restored) != 1 {
				t.Errorf("not restored: %+v", f)
			}
			return err
		})
	}
}
