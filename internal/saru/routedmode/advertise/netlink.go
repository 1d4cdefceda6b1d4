package advertise

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"net/netip"
	"slices"
	"time"

	"github.com/mdlayher/netlink"
	links "github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"saru/internal/kernel/nl"
	"saru/internal/kernel/sysctl"
)

const (
	// localRouteProtocol marks the local routes of this package (proto in ip-route(8)). The number
	// is unassigned in /etc/iproute2/rt_protos.
	localRouteProtocol = 203
	// loopbackIndex is the same in every network namespace (LOOPBACK_IFINDEX in include/net/flow.h).
	loopbackIndex = 1
	// forever is the lifetime of a permanent address.
	forever = math.MaxUint32 * time.Second
	// addrGenModeNone is IN6_ADDR_GEN_MODE_NONE of include/uapi/linux/if_link.h.
	addrGenModeNone = 1
)

// A kernelConn sends route netlink requests. Package vishvananda/netlink knows no metric of an
// address, and would dump a router's whole table to list a few local routes.
type kernelConn struct{ *netlink.Conn }

func dialKernel() (kernelConn, error) {
	// With strict checking the kernel applies the filters of a dump.
	c, err := netlink.Dial(unix.NETLINK_ROUTE, &netlink.Config{Strict: true})
	if err != nil {
		return kernelConn{}, fmt.Errorf("open a netlink socket: %w", err)
	}
	return kernelConn{c}, nil
}

func (c kernelConn) request(kind netlink.HeaderType, flags netlink.HeaderFlags, body []byte) ([]netlink.Message, error) {
	answers, err := c.Execute(netlink.Message{Header: netlink.Header{Type: kind, Flags: netlink.Request | flags}, Data: body})
	if errno, is := errors.AsType[unix.Errno](err); is {
		return nil, errno
	}
	return answers, err
}

// findDummy returns the dummy interface of that name, or nil.
func findDummy(name string) (links.Link, error) {
	link, err := links.LinkByName(name)
	switch {
	case errors.As(err, &links.LinkNotFoundError{}):
		return nil, nil
	case err != nil:
		return nil, fmt.Errorf("look for %s: %w", name, err)
	case link.Type() != "dummy" && (link.Type() != "bridge" || link.Attrs().RawFlags&unix.IFF_NOARP == 0):
		return nil, fmt.Errorf("%s %w; rename or delete it", name, errNotDummy)
	}
	return link, nil
}

var errNotDummy = errors.New("exists, and is no dummy interface")

// createDummy creates an interface that is down, and has the flag NOARP. On a kernel without the
// driver dummy, a bridge without ports stands in.
func createDummy(name string) error {
	c, err := dialKernel()
	if err != nil {
		return err
	}
	defer c.Close()
	for _, kind := range []string{"dummy", "bridge"} {
		// This is a struct ifinfomsg, which ends in the flags and their mask.
		body := binary.NativeEndian.AppendUint32(make([]byte, 8), unix.IFF_NOARP)
		body = binary.NativeEndian.AppendUint32(body, unix.IFF_NOARP|unix.IFF_MULTICAST)
		body, info := nl.BeginNested(nl.AppendString(body, unix.IFLA_IFNAME, name), unix.IFLA_LINKINFO)
		body = nl.EndAttr(nl.AppendString(body, unix.IFLA_INFO_KIND, kind), info)
		if _, err = c.request(unix.RTM_NEWLINK, netlink.Acknowledge|netlink.Create|netlink.Excl, body); !errors.Is(err, unix.EOPNOTSUPP) {
			break
		}
	}
	return err
}

// ensureDummy returns the index of a dummy interface that is up or down, as wanted. change says what
// was wrong with it.
func ensureDummy(name string, wantsUp bool) (index int, change string, err error) {
	link, err := findDummy(name)
	if err == nil && link == nil {
		change = "interface " + name + " was gone"
		if err = createDummy(name); errors.Is(err, unix.EOPNOTSUPP) {
			return 0, "", fmt.Errorf("create %s: this kernel has no dummy interfaces; load the module dummy", name)
		} else if err != nil {
			return 0, "", fmt.Errorf("create %s: %w", name, err)
		}
		link, err = links.LinkByName(name)
	}
	if err != nil {
		return 0, "", err
	}
	switch isUp := link.Attrs().RawFlags&unix.IFF_UP != 0; {
	case isUp && !wantsUp:
		change = "interface " + name + " was up"
		if err := links.LinkSetDown(link); err != nil {
			return 0, "", fmt.Errorf("set %s down: %w", name, err)
		}
	case !isUp && wantsUp:
		if change == "" {
			change = "interface " + name + " was down"
		}
		// This prevents a link-local address. It fails on a kernel without IPv6, which makes none.
		_ = links.LinkSetIP6AddrGenMode(link, addrGenModeNone)
		if err := links.LinkSetUp(link); err != nil {
			return 0, "", fmt.Errorf("set %s up: %w", name, err)
		}
	}
	return link.Attrs().Index, change, nil
}

// deleteDummy deletes a dummy interface, and reports whether there was one. An interface of
// another kind is not saru's.
func deleteDummy(name string) (deleted bool, err error) {
	link, err := findDummy(name)
	if errors.Is(err, errNotDummy) || link == nil && err == nil {
		return false, nil
	} else if err != nil {
		return false, err
	}
	if err := links.LinkDel(link); err != nil && !errors.Is(err, unix.ENODEV) {
		return false, fmt.Errorf("delete %s: %w", name, err)
	}
	return true, nil
}

// An address is what the kernel has of one address, besides its prefix.
type address struct {
	lifetime time.Duration
	metric   uint32
	// flags are further IFA_F_ flags to set. They are not read back.
	flags uint32
	// scope is an RT_SCOPE_ value. It is not read back either.
	scope byte
}

// addressHeader returns a struct ifaddrmsg.
func addressHeader(family byte, bits int, scope byte, index int) []byte {
	return binary.NativeEndian.AppendUint32([]byte{family, byte(bits), 0, scope}, uint32(index))
}

// listAddresses returns an interface's addresses, and the peers of Placeholder. A peer that is no
// address as well is listed with the zero address.
func (c kernelConn) listAddresses(index int) (found map[netip.Prefix]address, peers prefixSet, _ error) {
	answers, err := c.request(unix.RTM_GETADDR, netlink.Dump, addressHeader(unix.AF_UNSPEC, 0, unix.RT_SCOPE_UNIVERSE, index))
	if err != nil {
		return nil, nil, fmt.Errorf("list addresses: %w", err)
	}
	found = make(map[netip.Prefix]address, len(answers))
	peers = prefixSet{}
	for _, m := range answers {
		if len(m.Data) < unix.SizeofIfAddrmsg || int(binary.NativeEndian.Uint32(m.Data[4:])) != index {
			continue
		}
		attrs := m.Data[unix.SizeofIfAddrmsg:]
		ip, ok := netip.AddrFromSlice(nl.FindAttr(attrs, unix.IFA_ADDRESS))
		info := nl.FindAttr(attrs, unix.IFA_CACHEINFO)
		if !ok || len(info) < unix.SizeofIfaCacheinfo {
			continue
		}
		p := netip.PrefixFrom(ip, int(m.Data[1]))
		a := found[p]
		if local, _ := netip.AddrFromSlice(nl.FindAttr(attrs, unix.IFA_LOCAL)); local == Placeholder {
			peers[p] = true
		} else {
			a.lifetime = time.Duration(info[4:].Uint32()) * time.Second
			a.metric = nl.FindAttr(attrs, unix.IFA_RT_PRIORITY).Uint32()
		}
		found[p] = a
	}
	return found, peers, nil
}

// encodeAddress returns the body of an RTM_NEWADDR.
func encodeAddress(index int, p netip.Prefix, a address) []byte {
	valid := uint32(a.lifetime / time.Second)
	preferred, flags := valid, uint32(0)
	if p.Addr().Is6() {
		// A deprecated address is not chosen as the source of this host's own packets (RFC 6724,
		// section 5, rule 3). All directors have it, so it skips duplicate address detection.
		preferred, flags = 0, unix.IFA_F_NODAD
	}
	body := nl.AppendAttr(addressHeader(byte(nl.FamilyOf(p.Addr())), p.Bits(), a.scope, index), unix.IFA_LOCAL, p.Addr().AsSlice()...)
	body = nl.AppendUint32(body, unix.IFA_FLAGS, flags|a.flags)
	body = nl.AppendUint32(body, unix.IFA_RT_PRIORITY, a.metric)
	return nl.AppendUint32(body, unix.IFA_CACHEINFO, preferred, valid, 0, 0)
}

// renewAddresses is setAddress for many addresses, with few system calls. It gives each address all
// of the states in turn, within one call, and reports whether all were set.
// It has its own socket, because a failure leaves answers unread.
func renewAddresses(index int, all []netip.Prefix, states ...address) bool {
	c, err := dialKernel()
	if err != nil {
		return false
	}
	defer c.Close()
	for part := range slices.Chunk(all, 64) {
		header := netlink.Header{Type: unix.RTM_NEWADDR, Flags: netlink.Request | netlink.Create | netlink.Replace}
		var batch []netlink.Message
		for _, p := range part {
			for _, a := range states {
				batch = append(batch, netlink.Message{Header: header, Data: encodeAddress(index, p, a)})
			}
		}
		// The first answer is then that of the first failure, or else this acknowledgement.
		batch[len(batch)-1].Header.Flags |= netlink.Acknowledge
		if _, err = c.SendMessages(batch); err == nil {
			_, err = c.Receive()
		}
		if err != nil {
			return false
		}
	}
	return true
}

// setAddress adds an address to an interface, or changes its lifetime and metric.
func (c kernelConn) setAddress(device string, index int, p netip.Prefix, a address) error {
	body := encodeAddress(index, p, a)
	_, err := c.request(unix.RTM_NEWADDR, netlink.Acknowledge|netlink.Create|netlink.Replace, body)
	// A new interface inherits disable_ipv6 from the machine's default.
	if errors.Is(err, unix.EACCES) && p.Addr().Is6() && sysctl.Write("net/ipv6/conf/"+device+"/disable_ipv6", "0") == nil {
		_, err = c.request(unix.RTM_NEWADDR, netlink.Acknowledge|netlink.Create|netlink.Replace, body)
	}
	if err != nil {
		return fmt.Errorf("add %v to %s: %w", p, device, err)
	}
	return nil
}

func (c kernelConn) deleteAddress(device string, index int, p netip.Prefix) error {
	body := nl.AppendAttr(addressHeader(byte(nl.FamilyOf(p.Addr())), p.Bits(), unix.RT_SCOPE_UNIVERSE, index), unix.IFA_ADDRESS, p.Addr().AsSlice()...)
	if p.Addr().Is4() {
		// Without this the kernel deletes the first address of that network (inet_rtm_deladdr).
		body = nl.AppendAttr(body, unix.IFA_LOCAL, p.Addr().AsSlice()...)
	}
	if _, err := c.request(unix.RTM_DELADDR, netlink.Acknowledge, body); err != nil && !errors.Is(err, unix.EADDRNOTAVAIL) {
		return fmt.Errorf("remove %v from %s: %w", p, device, err)
	}
	return nil
}

// changePeer adds or deletes the address Placeholder with the peer p.
func (c kernelConn) changePeer(device string, index int, p netip.Prefix, add bool) error {
	body := nl.AppendAttr(addressHeader(unix.AF_INET, p.Bits(), unix.RT_SCOPE_UNIVERSE, index), unix.IFA_LOCAL, Placeholder.AsSlice()...)
	body = nl.AppendAttr(body, unix.IFA_ADDRESS, p.Addr().AsSlice()...)
	body = nl.AppendUint32(body, unix.IFA_RT_PRIORITY, lastResortMetric)
	if add {
		if _, err := c.request(unix.RTM_NEWADDR, netlink.Acknowledge|netlink.Create|netlink.Replace, body); err != nil {
			return fmt.Errorf("add the peer %v to %s: %w", p, device, err)
		}
	} else if _, err := c.request(unix.RTM_DELADDR, netlink.Acknowledge, body); err != nil && !errors.Is(err, unix.EADDRNOTAVAIL) {
		return fmt.Errorf("remove the peer %v from %s: %w", p, device, err)
	}
	return nil
}

// localRouteHeader returns a struct rtmsg.
func localRouteHeader(family byte, bits int, scope byte) []byte {
	return []byte{family, byte(bits), 0, 0, unix.RT_TABLE_LOCAL, localRouteProtocol, scope, unix.RTN_LOCAL, 0, 0, 0, 0}
}

func (c kernelConn) listLocalRoutes() (map[netip.Prefix]bool, error) {
	found := map[netip.Prefix]bool{}
	for _, family := range []byte{unix.AF_INET, unix.AF_INET6} {
		answers, err := c.request(unix.RTM_GETROUTE, netlink.Dump, localRouteHeader(family, 0, 0))
		// The table does not exist before its first route.
		if err != nil && !errors.Is(err, unix.ENOENT) && !errors.Is(err, unix.EOPNOTSUPP) {
			return nil, fmt.Errorf("list local routes: %w", err)
		}
		for _, m := range answers {
			if len(m.Data) < unix.SizeofRtMsg || m.Data[5] != localRouteProtocol {
				continue
			}
			if ip, ok := netip.AddrFromSlice(nl.FindAttr(m.Data[unix.SizeofRtMsg:], unix.RTA_DST)); ok {
				found[netip.PrefixFrom(ip, int(m.Data[1]))] = true
			}
		}
	}
	return found, nil
}

// changeLocalRoute adds or deletes a local route. It is on lo, because the kernel deletes an
// interface's routes with its last IPv4 address. A new route goes before equal ones.
func (c kernelConn) changeLocalRoute(p netip.Prefix, add bool) error {
	body := nl.AppendAttr(localRouteHeader(byte(nl.FamilyOf(p.Addr())), p.Bits(), unix.RT_SCOPE_HOST), unix.RTA_DST, p.Addr().AsSlice()...)
	body = nl.AppendUint32(body, unix.RTA_OIF, loopbackIndex)
	if add {
		if _, err := c.request(unix.RTM_NEWROUTE, netlink.Acknowledge|netlink.Create, body); err != nil && !errors.Is(err, unix.EEXIST) {
			return fmt.Errorf("add a local route for %v to lo: %w", p, err)
		}
	} else if _, err := c.request(unix.RTM_DELROUTE, netlink.Acknowledge, body); err != nil && !errors.Is(err, unix.ESRCH) {
		return fmt.Errorf("remove the local route for %v from lo: %w", p, err)
	}
	return nil
}
