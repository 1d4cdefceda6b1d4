package shares

import (
	"net/netip"
	"slices"

	"saru/internal/checkd/loader/keepalived"
	"saru/internal/command/setup/read/vrrp"
	"saru/internal/command/setup/spec"
)

// HideOwnPorts closes the directors' own ports in each share that has an address whose packets keepalived
// dropped. A share has one setting for all addresses and directors, so the strictest instance decides.
func HideOwnPorts(c spec.Cluster) {
	instancesByAddr := map[netip.Addr][]*vrrp.Instance{}
	for _, g := range c.Source.ListGroupsOfAllDirectors() {
		for _, in := range g.Instances {
			for _, line := range slices.Concat(in.Addresses, in.ExcludedAddresses) {
				// The conversion has named an address that is wrong.
				a, _ := netip.ParseAddr(keepalived.WithoutPrefixLength(line.Words[0]))
				instancesByAddr[a] = append(instancesByAddr[a], in)
			}
		}
	}
	for _, s := range c.Shares {
		firstByMode := map[vrrp.AcceptMode]*vrrp.Instance{}
		addrs := slices.Clone(s.Addrs)
		if s.NATInside != nil {
			addrs = append(addrs, s.NATInside.VirtualAddr)
		}
		for _, v := range slices.Backward(addrs) {
			for _, in := range slices.Backward(instancesByAddr[v.Addr]) {
				firstByMode[in.AcceptMode] = in
			}
		}
		s.HidesOwnPorts = firstByMode[vrrp.Drops] != nil || firstByMode[vrrp.MayDrop] != nil
		remarkOnAcceptModes(c, s, firstByMode)
	}
}

func remarkOnAcceptModes(c spec.Cluster, s *spec.Share, firstByMode map[vrrp.AcceptMode]*vrrp.Instance) {
	const remedy = "if clients need a server on the directors, name it in share.services, or remove accept = false"
	if in := firstByMode[vrrp.MayDrop]; in != nil {
		c.Taskf(in.At, "the directors' own ports are now closed at the addresses of %s; with vrrp_iptables that depended on your firewall and on keepalived's version; %s", in.Name, remedy)
	}
	for _, mode := range []vrrp.AcceptMode{vrrp.Accepts, vrrp.AcceptsAsOwner} {
		switch in := firstByMode[mode]; {
		case in == nil:
		case s.HidesOwnPorts:
			c.Taskf(in.At, "the directors' own ports are now closed at the addresses of %s, because keepalived closed them on another director or for another address of the share; %s", in.Name, remedy)
		case mode == vrrp.AcceptsAsOwner && len(c.Source.Partners) == 0:
			c.Taskf(in.At, "%s accepted packets only because of its priority 255, and now all directors do; to close their own ports at its addresses, set share.accept = false", in.Name)
		}
	}
}
