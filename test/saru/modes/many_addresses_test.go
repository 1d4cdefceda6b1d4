package main

import (
	"fmt"
	"net/netip"
	"strings"
	"syscall"
	"testing"

	"saru/test/need"
)

// newManyAddressesLab returns a modeLab whose share has perFamily addresses of each family, no two of
// them adjacent. The client reaches them all on its LAN.
func newManyAddressesLab(t *testing.T, perFamily int, keys string) (*modeLab, []netip.Addr) {
	l := newModeLab(t, 2, keys)
	vips := []netip.Addr{netip.MustParseAddr(vip4), netip.MustParseAddr(vip6)}
	var more strings.Builder
	for i := 1; i < perFamily; i++ {
		for _, text := range []string{fmt.Sprintf("10.10.%d.%d", i/100, 1+2*(i%100)), fmt.Sprintf("2001:db8:9:0:%x::%x", i, 2*i)} {
			vips = append(vips, netip.MustParseAddr(text))
			fmt.Fprintf(&more, ", %q", text)
		}
	}
	l.editConfig(fmt.Sprintf("%q]", vip6), fmt.Sprintf("%q%s]", vip6, more.String()))
	l.run(l.host, "ip route add 10.10.0.0/16 dev eth0")
	return l, vips
}

// checkAllAnswered connects to each address, and returns the number of answers by director.
func (l *modeLab) checkAllAnswered(vips []netip.Addr) map[string]int {
	l.Helper()
	by := map[string]int{}
	l.must(inNamespace(l.host, func() error {
		for _, vip := range vips {
			who, err := fetchName("tcp", ":0", netip.AddrPortFrom(vip, 80).String())
			if err != nil {
				return err
			}
			by[who]++
		}
		return nil
	}))
	return by
}

// The client has every address in its neighbour cache when the master dies. So in modes single and
// forward it is answered at once only if every address was announced.
func TestEachOf600AddressesIsAnsweredAfterTakeover(t *testing.T) {
	need.Target(t, "test-modes")
	for _, c := range []struct{ mode, backend string }{{"single", "nftables"}, {"forward", "bpf"}, {"flood", "nfqueue"}} {
		t.Run(c.mode, func(t *testing.T) {
			if c.mode != "single" {
				need.LongCase(t)
			}
			l, vips := newManyAddressesLab(t, 300, fmt.Sprintf("mode = %q\nbackend = %q", c.mode, c.backend))
			if c.mode == "flood" {
				l.setFlooding("on", l.nodes...)
			}
			l.startEach()
			l.awaitHealthEverywhere(0)
			by := l.checkAllAnswered(vips)
			st, err := l.nodes[0].status()
			l.must(err)
			dead, survivor := l.nodes[0], l.nodes[1]
			if by[survivor.name] == len(vips) || c.mode != "single" && st.Master == survivor.name {
				dead, survivor = survivor, dead
			}
			if screen, _ := survivor.saru("status"); len(screen) > 4000 {
				t.Errorf("the status has %d bytes:\n%s", len(screen), screen)
			}
			dead.signal(syscall.SIGKILL)
			dead.wait()
			l.awaitBuckets("the survivor has all", l.sharedBy(1))
			if c.mode != "flood" {
				l.awaitNeighbourMAC(l.host, vips[len(vips)-1].String(), survivor.macOf("eth0"))
			}
			if by := l.checkAllAnswered(vips); by[survivor.name] != len(vips) {
				t.Errorf("answered by %v, want only %s", by, survivor.name)
			}
			l.stopCleanly(survivor)
		})
	}
}
