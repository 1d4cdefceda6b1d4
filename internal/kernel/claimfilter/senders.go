package claimfilter

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"saru/internal/kernel/nftable"
	"saru/internal/kernel/nl"
)

// maxOwnAddrs limits the own addresses of one family that have rules. Those of the LANs come
// first. On further interfaces the sender becomes 0.0.0.0.
const maxOwnAddrs = 256

// loopbackIndex is the index of lo in every network namespace (LOOPBACK_IFINDEX).
const loopbackIndex = 1

// An ownAddr is an address of the machine that is not virtual.
type ownAddr struct {
	ifindex int
	addr    netip.Addr
	// subnet holds the neighbours that the address reaches.
	subnet netip.Prefix
}

// A senderRule replaces the sender of the requests that leave one interface.
type senderRule struct {
	ifindex int
	ifname  interfaceName
	// targets limits the rule to the requests for some addresses, unless it is the zero value.
	targets netip.Prefix
	sender  netip.Addr
}

// StandInSource returns the source of solicitations on an interface whose only IPv6 addresses
// are virtual: the link-local address that is made of its MAC (RFC 4291 appendix A). The
// interface does not have that address, so the kernel ignores the answers.
func StandInSource(mac [6]byte) netip.Addr {
	return netip.AddrFrom16([16]byte{0xfe, 0x80, 8: mac[0] ^ 2, mac[1], mac[2], 0xff, 0xfe, mac[3], mac[4], mac[5]})
}

// chooseSenders returns the rules for one family, in their order.
//
// Routers ignore an ARP request from another subnet more often than one from 0.0.0.0. So on
// a LAN, where a virtual address may be the only one in its subnet, only an own address in the
// target's subnet will do. Other interfaces fall back to any of their addresses.
func chooseSenders(is4 bool, own []ownAddr, lans []Interface) (rules []senderRule) {
	if !is4 {
		for _, lan := range lans {
			rule := senderRule{ifindex: lan.Index, sender: StandInSource(lan.MAC)}
			for _, a := range own {
				if a.ifindex == lan.Index {
					rule.sender = a.addr
					if a.addr.IsLinkLocalUnicast() {
						break
					}
				}
			}
			rules = append(rules, rule)
		}
		return rules
	}
	var fallbacks []senderRule
	for _, a := range own {
		rules = append(rules, senderRule{ifindex: a.ifindex, targets: a.subnet, sender: a.addr})
		if !hasIndex(lans, a.ifindex) && !slices.ContainsFunc(fallbacks, func(r senderRule) bool { return r.ifindex == a.ifindex }) {
			fallbacks = append(fallbacks, senderRule{ifindex: a.ifindex, sender: a.addr})
		}
	}
	return append(rules, fallbacks...)
}

func hasIndex(lans []Interface, index int) bool {
	return slices.ContainsFunc(lans, func(lan Interface) bool { return lan.Index == index })
}

func listAddrs(h *netlink.Handle, is4 bool) ([]netlink.Addr, error) {
	family := unix.AF_INET6
	if is4 {
		family = unix.AF_INET
	}
	all, err := nl.ListConsistently(func() ([]netlink.Addr, error) { return h.AddrList(nil, family) })
	if err != nil {
		return nil, fmt.Errorf("list addresses: %w", err)
	}
	return all, nil
}

// An interfaceName is padded with zeros. The rules name interfaces, because nft cannot load a saved
// rule with an index before its interface exists.
type interfaceName [unix.IFNAMSIZ]byte

// An interfaceNamer asks the kernel once for each interface's name, and keeps the first error.
type interfaceNamer struct {
	routing *netlink.Handle
	known   map[int]interfaceName
	err     error
}

// lookUp returns an empty name, which matches no packet, for an interface that is gone.
func (n *interfaceNamer) lookUp(index int) interfaceName {
	name, isKnown := n.known[index]
	if isKnown {
		return name
	}
	link, err := n.routing.LinkByIndex(index)
	if err == nil {
		copy(name[:], link.Attrs().Name)
	} else if !errors.As(err, new(netlink.LinkNotFoundError)) {
		n.err = cmp.Or(n.err, err)
	}
	n.known[index] = name
	return name
}

// findOwnAddrs returns one usable address for each subnet of each interface. For IPv6 it looks
// only at the LANs, because a solicitation's source is always an address of its interface.
func findOwnAddrs(all []netlink.Addr, is4 bool, vips []nftable.Range, lans []Interface) (own []ownAddr) {
	var others []ownAddr
	seen := map[ownAddr]bool{}
	for _, a := range all {
		addr := nl.AddrOf(a.IP)
		o := ownAddr{ifindex: a.LinkIndex, subnet: nl.PrefixOf(cmp.Or(a.Peer, a.IPNet)).Masked()}
		if seen[o] || a.LinkIndex == loopbackIndex || a.Scope == unix.RT_SCOPE_HOST || a.Flags&unix.IFA_F_TENTATIVE != 0 || nftable.RangesContain(vips, addr) {
			continue
		}
		seen[o], o.addr = true, addr
		if hasIndex(lans, a.LinkIndex) {
			own = append(own, o)
		} else if is4 {
			others = append(others, o)
		}
	}
	own = append(own, others...)
	return own[:min(len(own), maxOwnAddrs)]
}

// An addrWatch is a socket that tells whether an address of the machine has changed. It spares
// the listing of all addresses at every comparison.
type addrWatch struct{ fd int }

func openAddrWatch() (addrWatch, error) {
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, unix.NETLINK_ROUTE)
	if err != nil {
		return addrWatch{}, err
	}
	// One message is as good as many, so the buffer is the smallest that the kernel allows.
	err = errors.Join(
		unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUF, 0),
		unix.Bind(fd, &unix.SockaddrNetlink{Family: unix.AF_NETLINK, Groups: unix.RTMGRP_IPV4_IFADDR | unix.RTMGRP_IPV6_IFADDR}))
	if err != nil {
		unix.Close(fd)
	}
	return addrWatch{fd}, err
}

// sawChange reports whether an address has changed since the last call. It never blocks.
func (w addrWatch) sawChange() (changed bool) {
	const maxReads = 16
	var discard [1]byte
	for range maxReads {
		if _, err := unix.Read(w.fd, discard[:]); errors.Is(err, unix.EAGAIN) {
			break
		}
		changed = true
	}
	return changed
}
