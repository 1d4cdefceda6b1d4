package wholemachines

import (
	"fmt"
	"slices"
	"testing"

	"saru/internal/saru/api"
)

// changeToSpread gives each director a next hop, through which the router sends the far client.
func changeToSpread(t *testing.T, p *pair) {
	for _, m := range p.machines() {
		m.MustRun("systemctl stop saru")
		m.MustRun(`sed -i '/^mode /c mode = "spread"\nnext_hops = ["10.9.0.101", "10.9.0.102"]' /etc/saru/saru.toml`)
		// The power is cut before ext4 would write the edit by itself.
		m.MustRun("sync")
	}
	for _, m := range p.machines() {
		m.MustRun("systemctl start saru.target")
	}
	// Policy 1 would take over the hash of the client's socket, which no cable carries.
	p.Machine("router").MustRun(`sysctl net.ipv4.fib_multipath_hash_policy=3 net.ipv4.fib_multipath_hash_fields=0x37
		ip route replace 10.9.0.100 nexthop via 10.9.0.101 nexthop via 10.9.0.102`)
}

// cutPowerOfVirtualIP hits the director that has all of the near client's connections, and half of the far one's.
func cutPowerOfVirtualIP(t *testing.T, p *pair) {
	p.assertRouterUsesBoth(t)
	holder := p.d1
	if s := p.awaitStatus(t, p.d1, "a healthy cluster", isHealthy); s.Share.Spread.Addresses[0].Director != s.Node {
		holder = p.d2
	}
	holder.CutPower()
	p.assertServesAlone(t, p.partnerOf(holder))
	holder.PowerOn()
	assertCleanStart(t, holder)
	p.awaitHealthy(t)
	p.assertRouterUsesBoth(t)
}

// assertRouterUsesBoth requires that the router has another MAC for each next hop.
func (p *pair) assertRouterUsesBoth(t *testing.T) {
	const macOf = `"$(ip neigh show %s | grep -o 'lladdr [^ ]*')"`
	p.Machine("router").MustRun(fmt.Sprintf("first="+macOf+"; second="+macOf+`; [ "$first" != "$second" ]`, "10.9.0.101", "10.9.0.102"))
}

// hasHalfOfClients reports whether the director has half of the buckets, or one of the two next hops.
func hasHalfOfClients(s *api.Status) bool {
	if s.Share.Spread == nil {
		return s.Share.OpenBuckets == s.Share.TotalBuckets/2
	}
	isOther := func(a api.DealtAddress) bool { return !a.IsNextHop || a.Director != s.Node }
	return len(slices.DeleteFunc(slices.Clone(s.Share.Spread.Addresses), isOther)) == 1
}
