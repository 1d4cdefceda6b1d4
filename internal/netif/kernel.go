package netif

import (
	"encoding/binary"
	"fmt"
	"net/netip"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// A Kernel answers for the network namespace that it was dialled in (rtnetlink(7)).
// It is safe for concurrent use.
type Kernel struct{ conn *netlink.Conn }

// Dial returns a Kernel.
func Dial() (*Kernel, error) {
	// The kernel filters a dump of addresses by interface only for strict sockets.
	conn, err := netlink.Dial(unix.NETLINK_ROUTE, &netlink.Config{Strict: true})
	if err != nil {
		return nil, fmt.Errorf("open a netlink socket: %w", err)
	}
	return &Kernel{conn}, nil
}

// Close closes the netlink socket.
func (k *Kernel) Close() error { return k.conn.Close() }

// A Link is the state of an interface.
type Link struct {
	Index, MTU  int
	Queue       int // txqueuelen, in packets
	Up, Carrier bool
}

// Link returns the named interface. The error is unix.ENODEV if there is none.
func (k *Kernel) Link(name string) (l Link, err error) {
	named := netlink.Attribute{Type: unix.IFLA_IFNAME, Data: append([]byte(name), 0)}
	err = k.ask(unix.RTM_GETLINK, 0, make([]byte, unix.SizeofIfInfomsg), func(head []byte, ad *netlink.AttributeDecoder) {
		flags := binary.NativeEndian.Uint32(head[8:])
		l = Link{Index: int(binary.NativeEndian.Uint32(head[4:])), Up: flags&unix.IFF_UP != 0, Carrier: flags&unix.IFF_LOWER_UP != 0}
		for ad.Next() {
			switch ad.Type() {
			case unix.IFLA_MTU:
				l.MTU = int(ad.Uint32())
			case unix.IFLA_TXQLEN:
				l.Queue = int(ad.Uint32())
			}
		}
	}, named)
	return l, err
}

// An Address is one address of an interface.
type Address struct {
	netip.Prefix
	Flags uint8 // unix.IFA_F_...
}

// Addresses returns an interface's addresses of one family, in the kernel's order.
func (k *Kernel) Addresses(index int, family uint8) (all []Address, err error) {
	head := binary.NativeEndian.AppendUint32([]byte{family, 0, 0, 0}, uint32(index))
	err = k.ask(unix.RTM_GETADDR, netlink.Dump, head, func(head []byte, ad *netlink.AttributeDecoder) {
		var a netip.Addr
		for ad.Next() {
			// On a point-to-point link IFA_ADDRESS is the other end.
			if ad.Type() == unix.IFA_LOCAL || ad.Type() == unix.IFA_ADDRESS && !a.IsValid() {
				a, _ = netip.AddrFromSlice(ad.Bytes())
			}
		}
		if head[0] == family { // a kernel without IPv6 answers with all families
			all = append(all, Address{netip.PrefixFrom(a, int(head[1])), head[2]})
		}
	})
	return all, err
}

// source returns the source address of the route to an address.
func (k *Kernel) source(to netip.Addr) (from netip.Addr, err error) {
	head := make([]byte, unix.SizeofRtMsg)
	head[0], head[1] = Family(to), byte(to.BitLen())
	err = k.ask(unix.RTM_GETROUTE, 0, head, func(_ []byte, ad *netlink.AttributeDecoder) {
		for ad.Next() {
			if ad.Type() == unix.RTA_PREFSRC {
				from, _ = netip.AddrFromSlice(ad.Bytes())
			}
		}
	}, netlink.Attribute{Type: unix.RTA_DST, Data: to.AsSlice()})
	return from, err
}

// Family returns unix.AF_INET or unix.AF_INET6.
func Family(a netip.Addr) uint8 {
	if a.Is4() {
		return unix.AF_INET
	}
	return unix.AF_INET6
}

// ask sends a request and calls each for every answer. Answers have the same kind of
// head as the request.
func (k *Kernel) ask(typ netlink.HeaderType, flags netlink.HeaderFlags, head []byte, each func([]byte, *netlink.AttributeDecoder), attrs ...netlink.Attribute) error {
	tail, err := netlink.MarshalAttributes(attrs)
	if err != nil {
		return err
	}
	answers, err := k.conn.Execute(netlink.Message{Header: netlink.Header{Type: typ, Flags: netlink.Request | flags}, Data: append(head, tail...)})
	if err != nil {
		return err
	}
	for _, m := range answers {
		if len(m.Data) < len(head) {
			continue // the end of an empty dump
		}
		ad, err := netlink.NewAttributeDecoder(m.Data[len(head):])
		if err != nil {
			return err
		}
		if each(m.Data, ad); ad.Err() != nil {
			return ad.Err()
		}
	}
	return nil
}
