package fastpath

import (
	"cmp"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// MaxInterfaces is the number of interfaces that get programs. The oldest ones come first, since
// a machine with more has them for its containers.
const MaxInterfaces = 64

// chooseInterfaces returns the interfaces at which the IP layer sends and receives Ethernet frames,
// and the number of those beyond the limit. It leaves out the ports of bridges and bonds.
func chooseInterfaces(all []netlink.Link) (chosen []netlink.Link, excess int) {
	for _, link := range all {
		a := link.Attrs()
		if a.EncapType == "ether" && a.MasterIndex == 0 && a.RawFlags&(unix.IFF_UP|unix.IFF_NOARP) == unix.IFF_UP {
			chosen = append(chosen, link)
		}
	}
	slices.SortFunc(chosen, func(a, b netlink.Link) int { return cmp.Compare(a.Attrs().Index, b.Attrs().Index) })
	return chosen[:min(len(chosen), MaxInterfaces)], max(0, len(chosen)-MaxInterfaces)
}

// IsCard reports whether the fast path may use XDP on an interface: a network card, or a bond of
// such cards. A veth takes the program too. But it drops what the program sends unless its peer has
// XDP or GRO, and it loses the checksums that a sender left to the hardware (drivers/net/veth.c).
func IsCard(link netlink.Link) bool {
	return slices.Contains([]string{"device", "bond", "tuntap"}, link.Type())
}
