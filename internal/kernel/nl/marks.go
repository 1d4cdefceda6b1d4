package nl

import (
	"cmp"
	"encoding/binary"
	"errors"
	"net/netip"

	"github.com/mdlayher/netlink"
	route "github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// attrAddrProtocol is IFA_PROTO of include/uapi/linux/if_addr.h, which tells who has added an
// address. Kernels before Linux 5.18 ignore it.
const attrAddrProtocol = 11

// AddAddr is like the library's AddrAdd, and marks the address with a protocol number, which
// version 1.3.1 of the library cannot. It makes up no broadcast address.
func (c *Conn) AddAddr(a *route.Addr, protocol uint8) error {
	own := AddrOf(a.IP)
	network := PrefixOf(cmp.Or(a.Peer, a.IPNet))
	attrs := []netlink.Attribute{
		{Type: unix.IFA_LOCAL, Data: own.AsSlice()},
		{Type: unix.IFA_ADDRESS, Data: network.Addr().AsSlice()},
		{Type: unix.IFA_FLAGS, Data: binary.NativeEndian.AppendUint32(nil, uint32(a.Flags))},
		{Type: attrAddrProtocol, Data: []byte{protocol}},
	}
	if own.Is4() && a.Broadcast != nil {
		attrs = append(attrs, netlink.Attribute{Type: unix.IFA_BROADCAST, Data: a.Broadcast.To4()})
	}
	if a.Label != "" {
		attrs = append(attrs, netlink.Attribute{Type: unix.IFA_LABEL, Data: append([]byte(a.Label), 0)})
	}
	if a.ValidLft != 0 {
		lifetimes := make([]byte, unix.SizeofIfaCacheinfo)
		binary.NativeEndian.PutUint32(lifetimes, uint32(a.PreferedLft))
		binary.NativeEndian.PutUint32(lifetimes[4:], uint32(a.ValidLft))
		attrs = append(attrs, netlink.Attribute{Type: unix.IFA_CACHEINFO, Data: lifetimes})
	}
	header := binary.NativeEndian.AppendUint32([]byte{byte(FamilyOf(own)), byte(network.Bits()), 0, byte(a.Scope)}, uint32(a.LinkIndex))
	body, err := netlink.MarshalAttributes(attrs)
	if err != nil {
		return err
	}
	const flags = netlink.Request | netlink.Acknowledge | netlink.Create | netlink.Excl
	_, err = c.conn.Execute(netlink.Message{Header: netlink.Header{Type: unix.RTM_NEWADDR, Flags: flags}, Data: append(header, body...)})
	if errno, is := errors.AsType[unix.Errno](err); is {
		return errno
	}
	return err
}

// A MarkedAddr is an address that AddAddr has added.
type MarkedAddr struct {
	LinkIndex int
	// Peer is zero unless the address has one.
	Prefix, Peer netip.Prefix
}

// ListMarkedAddrs returns the addresses of all interfaces that have this protocol number.
func ListMarkedAddrs(protocol uint8) (all []MarkedAddr, err error) {
	c, err := Dial()
	if err != nil {
		return nil, err
	}
	defer c.Close()
	err = c.query(unix.RTM_GETADDR, netlink.Dump, make([]byte, unix.SizeofIfAddrmsg), func(header []byte, attrs map[uint16][]byte) {
		if protocolOf(attrs) != protocol {
			return
		}
		a := MarkedAddr{LinkIndex: readInt(header[4:]), Prefix: netip.PrefixFrom(AddrOf(attrs[unix.IFA_ADDRESS]), int(header[1]))}
		if own := AddrOf(attrs[unix.IFA_LOCAL]); own.IsValid() && own != a.Prefix.Addr() {
			a.Peer = a.Prefix
			a.Prefix = netip.PrefixFrom(own, a.Peer.Bits())
		}
		all = append(all, a)
	})
	return all, err
}

func protocolOf(attrs map[uint16][]byte) uint8 {
	if value := attrs[attrAddrProtocol]; len(value) == 1 {
		return value[0]
	}
	return 0
}
