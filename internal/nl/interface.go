package nl

import (
	"encoding/binary"
	"fmt"
	"net"
	"net/netip"

	"github.com/mdlayher/netlink"
	route "github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// The functions of this file ask the kernel about one interface. Package net and
// netlink.AddrList fetch all interfaces or addresses of the machine instead, which is
// too expensive to repeat on a host of containers.

// Interface returns the interface with a name.
func Interface(name string) (*net.Interface, error) {
	link, err := route.LinkByName(name)
	if err != nil {
		return nil, err
	}
	a := link.Attrs()
	return &net.Interface{Index: a.Index, MTU: a.MTU, Name: a.Name, HardwareAddr: a.HardwareAddr, Flags: a.Flags}, nil
}

// A Conn reads lists of single interfaces in the network namespace in which it was
// dialed. It is safe for concurrent use. The error for a deleted interface may be
// unix.ENODEV.
type Conn struct{ conn *netlink.Conn }

// Dial opens a Conn.
func Dial() (*Conn, error) {
	// The kernel filters a list only for a socket with NETLINK_GET_STRICT_CHK.
	conn, err := netlink.Dial(unix.NETLINK_ROUTE, &netlink.Config{Strict: true})
	if err != nil {
		return nil, fmt.Errorf("open a netlink socket: %w", err)
	}
	return &Conn{conn}, nil
}

// Close closes the socket.
func (c *Conn) Close() error { return c.conn.Close() }

// An Addr is an address of an interface, with the length of its subnet.
type Addr struct {
	netip.Prefix
	Label string // IPv4 only
	Flags uint8  // unix.IFA_F_...
}

// Addrs returns the addresses of an interface, of both families.
func (c *Conn) Addrs(index int) (all []Addr, err error) {
	err = c.list(unix.RTM_GETADDR, unix.SizeofIfAddrmsg, unix.AF_UNSPEC, index, func(header []byte, attrs map[uint16][]byte) {
		own := attrs[unix.IFA_LOCAL] // where there is one, IFA_ADDRESS may be a peer's
		if own == nil {
			own = attrs[unix.IFA_ADDRESS]
		}
		if a, ok := netip.AddrFromSlice(own); ok {
			all = append(all, Addr{netip.PrefixFrom(a, int(header[1])), unix.ByteSliceToString(attrs[unix.IFA_LABEL]), header[2]})
		}
	})
	return all, err
}

// Groups6 returns the IPv6 multicast groups that an interface has joined.
func (c *Conn) Groups6(index int) (all []netip.Addr, err error) {
	err = c.list(unix.RTM_GETMULTICAST, unix.SizeofIfAddrmsg, unix.AF_INET6, index, func(_ []byte, attrs map[uint16][]byte) {
		if a, ok := netip.AddrFromSlice(attrs[unix.IFA_MULTICAST]); ok {
			all = append(all, a)
		}
	})
	return all, err
}

// MACs returns the addresses that an interface receives frames for besides its own, as
// "bridge fdb show dev" lists them. Some drivers list none.
func (c *Conn) MACs(index int) (all [][6]byte, err error) {
	err = c.list(unix.RTM_GETNEIGH, unix.SizeofNdMsg, unix.AF_BRIDGE, index, func(_ []byte, attrs map[uint16][]byte) {
		if mac := attrs[unix.NDA_LLADDR]; len(mac) == 6 {
			all = append(all, [6]byte(mac))
		}
	})
	return all, err
}

// list calls each for the entries of one interface. Their header has size bytes. Both
// struct ifaddrmsg and struct ndmsg have the family at 0 and the index at 4 (rtnetlink(7)).
func (c *Conn) list(kind netlink.HeaderType, size int, family byte, index int, each func(header []byte, attrs map[uint16][]byte)) error {
	request := make([]byte, size)
	request[0] = family
	binary.NativeEndian.PutUint32(request[4:], uint32(index))
	return c.ask(kind, netlink.Dump, request, func(header []byte, attrs map[uint16][]byte) {
		if number(header[4:]) == index {
			each(header, attrs)
		}
	})
}

// ask sends a request and calls each for every answer. Answers have the same kind of
// header as the request.
func (c *Conn) ask(kind netlink.HeaderType, flags netlink.HeaderFlags, header []byte, each func(header []byte, attrs map[uint16][]byte), with ...netlink.Attribute) error {
	size := len(header)
	tail, err := netlink.MarshalAttributes(with)
	if err != nil {
		return err
	}
	entries, err := c.conn.Execute(netlink.Message{Header: netlink.Header{Type: kind, Flags: netlink.Request | flags}, Data: append(header, tail...)})
	if err != nil {
		return err
	}
	for _, m := range entries {
		if len(m.Data) < size {
			continue
		}
		list, err := netlink.UnmarshalAttributes(m.Data[size:])
		if err != nil {
			return err
		}
		attrs := map[uint16][]byte{}
		for _, a := range list {
			attrs[a.Type] = a.Data
		}
		each(m.Data[:size], attrs)
	}
	return nil
}
