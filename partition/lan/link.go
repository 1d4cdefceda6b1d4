package lan

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"saru/internal/base/limit"
	"saru/internal/kernel/nl"
	"saru/internal/kernel/owncalls"
)

// LinkUp is the state of a working interface.
const LinkUp = "up"

// LinkGone is the state of an interface that was deleted or renamed since Open.
const LinkGone = "gone"

// LinkReplaced is the state of an interface that was deleted and recreated since Open.
// The old sockets are useless, so the LAN has to be opened again.
const LinkReplaced = "deleted and made again"

// LinkNewMAC is the state of an interface whose MAC has changed since Open. Bonds and
// bridges change theirs with their ports. Call Restore, or open the LAN again.
const LinkNewMAC = "using a new MAC"

// Link returns the interface's state: LinkUp, LinkGone, LinkReplaced, LinkNewMAC, or a description
// of what is wrong. After an error the state is unknown. Link opens no file descriptor, so it
// works when the process has none left.
func (l *LAN) Link() (status string, err error) {
	raw, err := l.arpSocket.SyscallConn()
	if err != nil {
		return "", err
	}
	if cerr := raw.Control(func(fd uintptr) { status, err = linkStateOfSocket(int(fd), l.cfg.Interface) }); cerr != nil {
		return "", cerr
	}
	if err != nil || status != LinkUp {
		return status, err
	}
	link, err := l.netlinkHandle.LinkByIndex(l.ifindex)
	if err != nil {
		return LinkGone, ignoreLinkNotFound(err)
	}
	switch master, err := bridgeOrBondOf(l.netlinkHandle, link); {
	case err != nil:
		return "", err
	case master != nil:
		return describePortOf(master), nil
	case !bytes.Equal(link.Attrs().HardwareAddr, l.knownMAC.Load()[:]):
		return LinkNewMAC, nil
	}
	switch vlan, err := findVLANWithoutReorderHdr(l.netlinkHandle, link); {
	case err != nil:
		return "", err
	case vlan != "":
		return "receiving tagged frames, since " + vlan + " has reorder_hdr off", nil
	}
	// Virtual networks are routes to lo, whoever adds them.
	onLo := l.VIPs()
	if l.cfg.CallerMakesVIPsLocal && link.Attrs().MasterIndex != 0 {
		onLo = slices.DeleteFunc(slices.Clone(onLo), netip.Prefix.IsSingleIP)
	}
	switch name, err := nl.FindHidingVRF(l.netlinkHandle, link, onLo); {
	case err != nil:
		return "", err
	case name != "":
		return "in the VRF " + name + ", whose packets do not reach the addresses on lo", nil
	}
	return LinkUp, nil
}

// WhyUnusable returns why a LAN on an interface would receive nothing, with the remedy. It
// returns "" if the interface is usable. shared is set if frames are sent to a shared MAC.
func WhyUnusable(ifi *net.Interface, shared bool) (string, error) {
	h, err := netlink.NewHandle(unix.NETLINK_ROUTE)
	if err != nil {
		return "", fmt.Errorf("lan: open a netlink socket: %w", err)
	}
	defer h.Close()
	link, err := h.LinkByIndex(ifi.Index)
	if err != nil {
		return "", ignoreLinkNotFound(err)
	}
	master, err := bridgeOrBondOf(h, link)
	switch {
	case master != nil:
		return fmt.Sprintf("is %s, which takes all its frames; name %s", describePortOf(master), master.Attrs().Name), nil
	case shared && receivesOnlyOwnMAC(link):
		return `is a macvlan, which receives no frames for a shared MAC; name its parent, or set share.mode = "forward"`, nil
	case err != nil:
		return "", err
	}
	vlan, err := findVLANWithoutReorderHdr(h, link)
	if vlan != "" {
		return fmt.Sprintf("leaves VLAN tags in its frames, which saru cannot read; run 'ip link set %s type vlan reorder_hdr on'", vlan), nil
	}
	return "", err
}

// findVLANWithoutReorderHdr returns the name of link, or of a VLAN interface below it, if that has
// reorder_hdr off. The kernel then puts the tag back into each frame (vlan_do_receive in
// net/8021q/vlan_core.c). Our packet sockets and the BPF program expect none.
func findVLANWithoutReorderHdr(h *netlink.Handle, link netlink.Link) (name string, err error) {
	for {
		vlan, is := link.(*netlink.Vlan)
		switch {
		case !is:
			return "", nil
		case vlan.ReorderHdr == nil || !*vlan.ReorderHdr: // The kernel omits the flags if none is set.
			return vlan.Name, nil
		case vlan.NetNsID >= 0: // The parent is in another namespace.
			return "", nil
		}
		if link, err = h.LinkByIndex(vlan.ParentIndex); err != nil {
			return "", ignoreLinkNotFound(err)
		}
	}
}

// receivesOnlyOwnMAC reports whether an interface ignores memberships of other unicast
// addresses (macvlan_handle_frame in drivers/net/macvlan.c).
func receivesOnlyOwnMAC(link netlink.Link) bool {
	m, is := link.(*netlink.Macvlan)
	return is && m.Mode != netlink.MACVLAN_MODE_PASSTHRU && m.Mode != netlink.MACVLAN_MODE_SOURCE
}

// bridgeOrBondOf returns the bridge or bond that takes all frames of link, or nil. A VRF is a
// master too, but takes no frames.
func bridgeOrBondOf(h *netlink.Handle, link netlink.Link) (netlink.Link, error) {
	if link.Attrs().MasterIndex == 0 {
		return nil, nil
	}
	master, err := h.LinkByIndex(link.Attrs().MasterIndex)
	if err != nil || !slices.Contains([]string{"bridge", "openvswitch", "bond", "team"}, master.Type()) {
		return nil, ignoreLinkNotFound(err)
	}
	return master, nil
}

func describePortOf(master netlink.Link) string {
	return "a port of the " + master.Type() + " " + master.Attrs().Name
}

// ignoreLinkNotFound returns nil if err reports a deleted interface, and err otherwise.
func ignoreLinkNotFound(err error) error {
	if errors.As(err, &netlink.LinkNotFoundError{}) {
		return nil
	}
	return err
}

// linkStateOfSocket returns the state of the interface that a packet socket is bound to. The
// kernel unbinds the socket when the interface is deleted (packet_notifier in
// net/packet/af_packet.c), which reveals a replaced interface. Comparing indexes would not
// suffice: an interface that returns from another network namespace has its old index.
func linkStateOfSocket(fd int, device string) (string, error) {
	ifr, err := unix.NewIfreq(device)
	if err != nil {
		return "", err
	}
	err = unix.IoctlIfreq(fd, unix.SIOCGIFINDEX, ifr)
	if errors.Is(err, unix.ENODEV) {
		return LinkGone, nil
	}
	if err != nil {
		return "", err
	}
	index := int(ifr.Uint32())
	at, err := unix.Getsockname(fd)
	if err != nil {
		return "", err
	}
	if bound, is := at.(*unix.SockaddrLinklayer); !is || bound.Ifindex != index {
		return LinkReplaced, nil
	}
	err = unix.IoctlIfreq(fd, unix.SIOCGIFFLAGS, ifr)
	switch flags := ifr.Uint16(); {
	case errors.Is(err, unix.ENODEV):
		return LinkGone, nil
	case err != nil:
		return "", err
	case flags&unix.IFF_UP == 0:
		return "down", nil
	case flags&unix.IFF_RUNNING == 0:
		return "without a carrier", nil
	}
	return LinkUp, nil
}

// VIPsOnInterface returns the virtual addresses that are assigned to the interface itself.
// That is a mistake: the kernel answers ARP requests and solicitations for them, so clients
// send all packets to this director.
func (l *LAN) VIPsOnInterface() ([]netip.Addr, error) {
	return findVIPsOnInterface(l.netlinkHandle.RouteGetWithOptions, l.netlinkDumpConn, l.ifindex, l.listPossiblyStrayVIPs())
}

// Addrs returns the addresses of the interface, each with the length of its subnet.
func (l *LAN) Addrs() (all []netip.Prefix, err error) {
	addrs, err := l.netlinkDumpConn.Addrs(l.ifindex)
	for _, a := range addrs {
		all = append(all, a.Prefix)
	}
	return all, err
}

// VIPsOnInterface is like [LAN.VIPsOnInterface], but needs no open LAN.
func VIPsOnInterface(device string, vips []netip.Prefix) ([]netip.Addr, error) {
	ifi, err := net.InterfaceByName(device)
	if err != nil {
		return nil, fmt.Errorf("lan: interface %q: %w", device, err)
	}
	dumps, err := nl.Dial()
	if err != nil {
		return nil, fmt.Errorf("lan: %w", err)
	}
	defer dumps.Close()
	return findVIPsOnInterface(netlink.RouteGetWithOptions, dumps, ifi.Index, vips)
}

// A routeGetter asks the kernel as 'ip route get' does.
type routeGetter func(net.IP, *netlink.RouteGetOptions) ([]netlink.Route, error)

func findVIPsOnInterface(get routeGetter, dumps *nl.Conn, index int, vips []netip.Prefix) (all []netip.Addr, err error) {
	var hidden []netip.Prefix
	for _, v := range vips {
		// Ask for the route through this interface, which ignores the addresses of lo.
		routes, err := get(v.Addr().AsSlice(), &netlink.RouteGetOptions{FIBMatch: true, OifIndex: index})
		if limit.IsResourceExhausted(err) {
			return nil, fmt.Errorf("lan: ask for %v: %w", v, err)
		}
		isLocal := err == nil && len(routes) > 0 && routes[0].Type == unix.RTN_LOCAL
		switch {
		case !isLocal || !v.IsSingleIP():
		case routes[0].Protocol == owncalls.RouteProtocol:
			hidden = append(hidden, v)
		default:
			all = append(all, v.Addr())
		}
	}
	// The route for the host's own calls goes before the kernel's, so only the lists of addresses can tell.
	// An address that lo lacks is the owner's.
	for _, holder := range []int{index, loIndex} {
		if len(hidden) == 0 {
			break
		}
		addrs, err := dumps.Addrs(holder)
		if err != nil && !errors.Is(err, unix.ENODEV) {
			return nil, fmt.Errorf("lan: list the addresses: %w", err)
		}
		isHeld := hostPrefixSet(addrs)
		hidden = slices.DeleteFunc(hidden, func(v netip.Prefix) bool { return !isHeld[v] })
	}
	for _, v := range hidden {
		all = append(all, v.Addr())
	}
	return all, nil
}
