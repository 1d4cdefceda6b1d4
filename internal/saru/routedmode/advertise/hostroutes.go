package advertise

import (
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"
)

// This file makes FRR 10 prefer saru-fit for a host address. zebra gives each address a connected
// and a local route, and for a /32 or /128 both have one prefix. Either kind then displaces the
// other whatever its metric, so the address that zebra learned first wins (rib_choose_best in
// zebra/zebra_rib.c). For FRR 8.4 that must be the one on saru-last: see order.go.
//
// Each family needs its own remedy. Neither changes what BIRD or FRR 8.4 exports, and both leave the
// address on saru-last, where local servers find it.
//
//   - An IPv4 address is added behind an address that has it as its peer. zebra makes routes only
//     for an interface's first address of a network (connected_up in zebra/connected.c), so the
//     local route has another prefix. zebra would never forget an IPv6 address with a peer.
//   - An IPv6 address gets the flag noprefixroute and loses it again, so that FRR 10 learns it
//     anew. FRR 8.4 ignores that flag. The kernel cannot change it for IPv4.

// Placeholder is the address on saru-last whose peers are the IPv4 host addresses. RFC 3927,
// section 2.1, keeps hosts from choosing it.
var Placeholder = netip.AddrFrom4([4]byte{169, 254, 255, 203})

// lacksPeer reports whether p should be a peer of Placeholder, and is none.
func (d *device) lacksPeer(p netip.Prefix) bool {
	return p.Addr().Is4() && p.IsSingleIP() && !d.peers[p]
}

// replaceByPeer makes p a peer of Placeholder, and no address. Added afterwards, the address is a
// secondary one, which the kernel also lists later when zebra starts.
func (u *update) replaceByPeer(last *device, p netip.Prefix) {
	if u.succeeded(u.conn.deleteAddress(last.name, last.index, p)) {
		u.succeeded(u.conn.changePeer(last.name, last.index, p, true))
	}
}

// reannounceIPv6Hosts follows each renewal, since zebra may have restarted.
func (u *update) reannounceIPv6Hosts(last *device) {
	hosts := slices.DeleteFunc(slices.Clone(u.vips), func(p netip.Prefix) bool { return p.Addr().Is4() || !p.IsSingleIP() })
	if len(hosts) == 0 {
		return
	}
	flagged := lastResortAddress
	flagged.flags = unix.IFA_F_NOPREFIXROUTE
	if renewAddresses(last.index, hosts, flagged, lastResortAddress) {
		return
	}
	// FRR 10 would not export an address that has kept the flag.
	for _, p := range hosts {
		u.succeeded(u.conn.setAddress(last.name, last.index, p, lastResortAddress))
	}
}
