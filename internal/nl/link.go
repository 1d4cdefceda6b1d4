package nl

import (
	"encoding/binary"
	"net/netip"
	"slices"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// A Link is the state of an interface.
type Link struct {
	Index, MTU  int
	Queue       int // txqueuelen, in packets
	Up, Carrier bool
}

// Link returns the named interface. The error is unix.ENODEV if there is none.
func (c *Conn) Link(name string) (l Link, err error) {
	named := netlink.Attribute{Type: unix.IFLA_IFNAME, Data: append([]byte(name), 0)}
	err = c.ask(unix.RTM_GETLINK, 0, make([]byte, unix.SizeofIfInfomsg), func(header []byte, attrs map[uint16][]byte) {
		flags := number(header[8:])
		l = Link{
			Index: number(header[4:]), MTU: number(attrs[unix.IFLA_MTU]), Queue: number(attrs[unix.IFLA_TXQLEN]),
			Up: flags&unix.IFF_UP != 0, Carrier: flags&unix.IFF_LOWER_UP != 0,
		}
	}, named)
	return l, err
}

// Source returns the source address of the route to an address.
func (c *Conn) Source(to netip.Addr) (from netip.Addr, err error) {
	request := make([]byte, unix.SizeofRtMsg)
	request[0], request[1] = unix.AF_INET6, byte(to.BitLen())
	if to.Is4() {
		request[0] = unix.AF_INET
	}
	err = c.ask(unix.RTM_GETROUTE, 0, request, func(_ []byte, attrs map[uint16][]byte) {
		from, _ = netip.AddrFromSlice(attrs[unix.RTA_PREFSRC])
	}, netlink.Attribute{Type: unix.RTA_DST, Data: to.AsSlice()})
	return from, err
}

// Member reports whether an interface that is up has joined a multicast group. Older
// kernels list no IPv4 groups, but mark the route to a joined one as local
// (__mkroute_output in net/ipv4/route.c).
func (c *Conn) Member(index int, group netip.Addr) (member bool, err error) {
	if group.Is6() {
		all, err := c.Groups6(index)
		return slices.Contains(all, group.WithZone("")), err
	}
	const local = 1 << 31 // RTCF_LOCAL of linux/in_route.h
	request := make([]byte, unix.SizeofRtMsg)
	request[0], request[1] = unix.AF_INET, byte(group.BitLen())
	to := netlink.Attribute{Type: unix.RTA_DST, Data: group.AsSlice()}
	by := netlink.Attribute{Type: unix.RTA_OIF, Data: binary.NativeEndian.AppendUint32(nil, uint32(index))}
	err = c.ask(unix.RTM_GETROUTE, 0, request, func(header []byte, _ map[uint16][]byte) {
		member = binary.NativeEndian.Uint32(header[8:])&local != 0
	}, to, by)
	return member, err
}

// number reads 32 bits; a missing attribute is 0.
func number(b []byte) int {
	if len(b) < 4 {
		return 0
	}
	return int(binary.NativeEndian.Uint32(b))
}
