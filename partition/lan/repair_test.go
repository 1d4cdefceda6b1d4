package lan

import (
	"net/netip"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"saru/internal/desired"
)

// When other programs undo the LAN's addresses or sysctls, Reconcile repairs them, and reports
// those that it cannot repair.
func TestReconcileRepairsAddressesAndSysctls(t *testing.T) {
	inNamespace(t, func(t *testing.T) {
		cfg := testConfig()
		cfg.VIPs = append(cfg.VIPs, netip.MustParsePrefix("10.9.7.0/24"), netip.MustParsePrefix("2001:db8:9::100/128"), netip.MustParsePrefix("2001:db8:7::/64"))
		before := readARPSysctls(t)
		l, err := Open(cfg)
		must(t, err)
		all := vipsOnLo(t)
		run := func(command string) {
			t.Helper()
			if out, err := exec.Command("sh", "-c", command).CombinedOutput(); err != nil {
				t.Errorf("%s: %v %s", command, err, out)
			}
		}
		for _, c := range []struct{ done, named string }{
			{"true", ""},
			{"ip addr del 10.9.0.100/32 dev lo", "10.9.0.100 is not there"},
			{"ip route del table local local 10.9.7.0/24 dev lo", "10.9.7.0/24 is not there"},
			{"ip addr del 2001:db8:9::100/128 dev lo", "2001:db8:9::100 is not there"},
			{"ip -6 route del table local local 2001:db8:7::/64 dev lo", "2001:db8:7::/64 is not there"},
			{"ip link set lo down; ip link set lo up", "is not there"},
			{"sysctl -qw net.ipv6.conf.lo.disable_ipv6=1; sysctl -qw net.ipv6.conf.lo.disable_ipv6=0", "2001:db8:9::100 is not there"},
			{"sysctl -qw net.ipv4.conf.eth0.arp_announce=0", "net.ipv4.conf.eth0.arp_announce is 0, must be 2"},
		} {
			run(c.done)
			look, err := desired.Reconcile(l)
			must(t, err)
			if len(look.RemainingDifferences) > 0 || (c.named == "") != (len(look.RepairedDifferences) == 0) || !strings.Contains(strings.Join(look.RepairedDifferences, "; "), c.named) {
				t.Errorf("%s: %+v, want %q restored", c.done, look, c.named)
			}
			if now := vipsOnLo(t); !slices.Equal(now, all) || readARPSysctls(t) != openARPSysctls {
				t.Errorf("%s: on lo %v, want %v; sysctls %v", c.done, now, all, readARPSysctls(t))
			}
		}

		if on, err := l.VIPsOnInterface(); err != nil || len(on) > 0 {
			t.Errorf("eth0 has %v, %v", on, err)
		}
		run("ip addr add 10.9.0.100/24 dev eth0; ip addr add 2001:db8:9::100/64 dev eth0 nodad; sleep 0.1")
		if on, err := l.VIPsOnInterface(); err != nil || len(on) != 2 {
			t.Errorf("eth0 has both addresses; found %v, %v", on, err)
		}
		run("ip addr del 10.9.0.100/24 dev eth0; ip addr del 2001:db8:9::100/64 dev eth0")

		run("sysctl -qw net.ipv6.conf.lo.disable_ipv6=1; ip addr del 10.9.0.100/32 dev lo")
		look, err := desired.Reconcile(l)
		must(t, err)
		if broken := strings.Join(look.RemainingDifferences, "; "); !strings.Contains(broken, "2001:db8:9::100 is not there, must be on lo") || strings.Contains(broken, "10.9.0.100") {
			t.Errorf("IPv6 is off: %+v", look)
		}
		must(t, os.WriteFile("/proc/sys/net/ipv6/conf/lo/disable_ipv6", []byte("0"), 0))
		must(t, l.Close())
		if got := readARPSysctls(t); got != before || len(vipsOnLo(t)) > 0 {
			t.Errorf("after the end: sysctls %v, before %v; on lo %v", got, before, vipsOnLo(t))
		}
	})
}
