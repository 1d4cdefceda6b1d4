package lan

import (
	"net/netip"
	"strings"
	"testing"

	"saru/internal/desired"
	"saru/internal/kernel/sysctl"
)

// With use_vmac, keepalived has the addresses on an interface of its own. The kernel answers for
// them there, also for one in a virtual network, and nowhere else.
func TestKernelAnswersForVIPsOnVRRPsOwnInterface(t *testing.T) {
	inNeighbourhood(t, func(n *neighbourhood) {
		const inNetwork, stayingWithUs = "10.9.0.129", "10.9.0.130"
		n.run("ip addr add 10.9.0.2/24 dev eth0")
		cfg := testConfig()
		cfg.VIPs = append(hostPrefixes(vip, vip6), netip.MustParsePrefix("10.9.0.128/30"))
		l, err := Open(cfg)
		must(t, err)
		defer l.Close()
		n.plug("vrrp.51")
		n.run(strings.ReplaceAll(addVIPsToInterface, "eth0", "vrrp.51") + "; ip addr add " + inNetwork + " dev vrrp.51")
		if outcome, err := desired.Reconcile(l); err != nil || len(outcome.RepairedDifferences)+len(outcome.RemainingDifferences) > 0 {
			t.Errorf("%+v, %v", outcome, err)
		}
		for _, a := range []string{vip.String(), vip6.String(), inNetwork} {
			if got := n.routerResolves(stayingWithUs, a); len(got) > 0 {
				t.Errorf("the kernel answers for %v", got)
			}
		}
		n.onRouter("ip link set to-vrrp.51 nomaster; ip neigh flush all")
		if got := n.routerResolves(vip.String(), "10.9.0.2"); len(got) > 0 {
			t.Errorf("eth0 answers for %v", got)
		}
	})
}

// A firewall that takes VRRP's place keeps its defence against forged sources.
func TestStrictRPFilterStaysIfCallerMakesVIPsLocal(t *testing.T) {
	inNeighbourhood(t, func(n *neighbourhood) {
		key := ipv4SysctlPath("eth0", "rp_filter")
		must(t, sysctl.Write(key, "1"))
		l, stop := n.serve(true, vip)
		defer stop()
		outcome, err := desired.Reconcile(l)
		if value, _ := sysctl.Read(key); value != "1" || err != nil || len(outcome.RepairedDifferences)+len(outcome.RemainingDifferences) > 0 {
			t.Errorf("rp_filter is %s: %+v, %v", value, outcome, err)
		}
	})
}
