package advertise

import (
	"net/netip"
	"slices"

	links "github.com/vishvananda/netlink"

	"saru/internal/kernel/nl"
	"saru/internal/saru/settings"
)

// FindStrayAddress returns one of vips that another interface has too, with that interface's name.
// FRR then exports nothing for it, and a routing daemon that exports that interface never withdraws it.
func FindStrayAddress(vips []netip.Prefix) (stray netip.Prefix, device string, err error) {
	addrs, err := nl.ListConsistently(func() ([]links.Addr, error) { return links.AddrList(nil, links.FAMILY_ALL) })
	if err != nil {
		return stray, "", err
	}
	nameByIndex, isVIP := map[int]string{}, prefixSet{}.add(vips)
	for _, a := range addrs {
		p := nl.PrefixOf(a.IPNet)
		if !isVIP[p] {
			continue
		}
		if _, known := nameByIndex[a.LinkIndex]; !known {
			// An interface that is gone by now has no addresses.
			if link, err := links.LinkByIndex(a.LinkIndex); err == nil {
				nameByIndex[a.LinkIndex] = link.Attrs().Name
			}
		}
		if name := nameByIndex[a.LinkIndex]; name != "" && !slices.Contains(settings.RouteInterfaces, name) {
			return p, name, nil
		}
	}
	return stray, "", nil
}
