package nl

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// FindHidingVRF returns the name of link's VRF if one of the addresses, being on lo, is not local for
// the packets that arrive on link. Otherwise it returns "".
//
// Those addresses are in the routing table local. By default the kernel looks there first, also
// for a packet of a VRF. But it is usual to move that rule behind the VRFs' rule
// (Documentation/networking/vrf.rst), and then the VRF's table routes the packet elsewhere.
func FindHidingVRF(h *netlink.Handle, link netlink.Link, onLo []netip.Prefix) (name string, err error) {
	if link.Attrs().MasterIndex == 0 || len(onLo) == 0 {
		return "", nil
	}
	master, err := h.LinkByIndex(link.Attrs().MasterIndex)
	if errors.As(err, &netlink.LinkNotFoundError{}) {
		return "", nil
	}
	vrf, isVRF := master.(*netlink.Vrf)
	if !isVRF {
		return "", err
	}
	for is4, family := range map[bool]int{true: unix.AF_INET, false: unix.AF_INET6} {
		if !slices.ContainsFunc(onLo, func(p netip.Prefix) bool { return p.Addr().Is4() == is4 }) {
			continue
		}
		rules, err := ListConsistently(func() ([]netlink.Rule, error) { return h.RuleList(family) })
		if err != nil {
			return "", fmt.Errorf("list the routing rules: %w", err)
		}
		if !looksUpLocalFirst(rules, int(vrf.Table)) {
			return vrf.Name, nil
		}
	}
	return "", nil
}

// looksUpLocalFirst reports whether the table local precedes a VRF's table in rules, which are in
// the kernel's order. The rule l3mdev, which serves all VRFs, names no table.
func looksUpLocalFirst(rules []netlink.Rule, vrfTable int) bool {
	for _, r := range rules {
		switch r.Table {
		case unix.RT_TABLE_LOCAL:
			return true
		case unix.RT_TABLE_UNSPEC, vrfTable:
			return false
		}
	}
	return false
}
