package ifcheck

import (
	"bytes"
	"context"
	"net/netip"
	"slices"

	"saru/internal/kernel/nl"
	"saru/partition/lan"
)

// FindHostsBehindRouter returns the IPv4 hosts that this machine reaches by a router on c.Device,
// and that do not answer there themselves. One that does is in another subnet of the same LAN. It
// sends requests, and waits for answerTimeout, only if it suspects a host.
func (c *Checker) FindHostsBehindRouter(ctx context.Context, hosts []netip.Addr) ([]netip.Addr, error) {
	own, err := nl.InterfaceByName(c.Device)
	if err != nil {
		return nil, err
	}
	c.hostsOnLAN = slices.DeleteFunc(c.hostsOnLAN, func(a netip.Addr) bool { return !slices.Contains(hosts, a) })
	var suspects, routers []netip.Addr
	for _, host := range hosts {
		if slices.Contains(c.hostsOnLAN, host) {
			continue
		}
		// An error means that there is no route.
		route, _ := nl.FindRoute(host, nil)
		if route.LinkIndex == own.Index && route.Gateway.BitLen() == host.BitLen() {
			suspects, routers = append(suspects, host), append(routers, route.Gateway)
		}
	}
	if len(suspects) == 0 {
		return nil, nil
	}
	found, err := lan.Probe(ctx, c.Device, slices.Concat(suspects, slices.Compact(slices.Clone(routers))), answerTimeout)
	if err != nil {
		return nil, err
	}
	var behind []netip.Addr
	for i, host := range suspects {
		// A router with proxy ARP answers for the hosts behind it.
		if found[host] == nil || bytes.Equal(found[host], found[routers[i]]) {
			behind = append(behind, host)
		} else {
			c.hostsOnLAN = append(c.hostsOnLAN, host)
		}
	}
	return behind, nil
}
