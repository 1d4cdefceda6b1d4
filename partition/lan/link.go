package lan

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// LinkUp is the state of a working interface.
const LinkUp = "up"

// LinkReplaced is the state of an interface that was deleted and recreated since Open.
// The old sockets are useless, so the LAN has to be opened again.
const LinkReplaced = "deleted and made again"

// LinkNewMAC is the state of an interface whose MAC has changed since Open. Bonds and
// bridges change theirs with their ports. The LAN has to be opened again.
const LinkNewMAC = "using a new MAC"

// Link returns the interface's state: LinkUp, LinkReplaced, LinkNewMAC, or its fault.
// After an error the state is unknown. Link opens no descriptor.
func (l *LAN) Link() (is string, err error) {
	raw, err := l.arp.SyscallConn()
	if err != nil {
		return "", err
	}
	if cerr := raw.Control(func(fd uintptr) { is, err = linkOf(int(fd), l.cfg.Interface) }); cerr != nil {
		return "", cerr
	}
	if err != nil || is != LinkUp {
		return is, err
	}
	link, err := l.handle.LinkByIndex(l.ifindex)
	if err != nil {
		return "gone", unlessGone(err)
	}
	switch master, err := masterOf(l.handle, link); {
	case err != nil:
		return "", err
	case master != nil:
		return portOf(master), nil
	case !bytes.Equal(link.Attrs().HardwareAddr, l.ownMAC):
		return LinkNewMAC, nil
	}
	switch vlan, err := vlanKeepingTag(l.handle, link); {
	case err != nil:
		return "", err
	case vlan != "":
		return "receiving tagged frames, since " + vlan + " has reorder_hdr off", nil
	}
	return LinkUp, nil
}

// WhyUnusable returns why a LAN on an interface would receive nothing, with the cure, or "".
// shared says that frames come to a shared MAC.
func WhyUnusable(ifi *net.Interface, shared bool) (string, error) {
	h, err := netlink.NewHandle(unix.NETLINK_ROUTE)
	if err != nil {
		return "", fmt.Errorf("lan: open a netlink socket: %w", err)
	}
	defer h.Close()
	link, err := h.LinkByIndex(ifi.Index)
	if err != nil {
		return "", unlessGone(err)
	}
	master, err := masterOf(h, link)
	switch {
	case master != nil:
		return fmt.Sprintf("is %s, which takes all its frames; name %s", portOf(master), master.Attrs().Name), nil
	case shared && ownMACOnly(link):
		return `is a macvlan, which receives no frames for a shared MAC; name its parent, or set share.mode = "forward"`, nil
	case err != nil:
		return "", err
	}
	vlan, err := vlanKeepingTag(h, link)
	if vlan != "" {
		return fmt.Sprintf("leaves VLAN tags in its frames, which saru cannot read; run 'ip link set %s type vlan reorder_hdr on'", vlan), nil
	}
	return "", err
}

// vlanKeepingTag returns the name of link, or of a VLAN interface below it, if that has
// reorder_hdr off. The kernel then puts the tag back into each frame (vlan_do_receive in
// net/8021q/vlan_core.c). Our packet sockets and the BPF program expect none.
func vlanKeepingTag(h *netlink.Handle, link netlink.Link) (name string, err error) {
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
			return "", unlessGone(err)
		}
	}
}

// ownMACOnly reports whether an interface ignores memberships of other unicast addresses
// (macvlan_handle_frame in drivers/net/macvlan.c).
func ownMACOnly(link netlink.Link) bool {
	m, is := link.(*netlink.Macvlan)
	return is && m.Mode != netlink.MACVLAN_MODE_PASSTHRU && m.Mode != netlink.MACVLAN_MODE_SOURCE
}

// masterOf returns the interface that takes all frames of link, or nil. A VRF takes none.
func masterOf(h *netlink.Handle, link netlink.Link) (netlink.Link, error) {
	if link.Attrs().MasterIndex == 0 {
		return nil, nil
	}
	master, err := h.LinkByIndex(link.Attrs().MasterIndex)
	if err != nil || !slices.Contains([]string{"bridge", "openvswitch", "bond", "team"}, master.Type()) {
		return nil, unlessGone(err)
	}
	return master, nil
}

func portOf(master netlink.Link) string {
	return "a port of the " + master.Type() + " " + master.Attrs().Name
}

// unlessGone returns err unless it says that there is no such interface any more.
func unlessGone(err error) error {
	if errors.As(err, &netlink.LinkNotFoundError{}) {
		return nil
	}
	return err
}

// linkOf asks a packet socket, which knows the interface that it is bound to. When that
// one is deleted the socket forgets it (packet_notifier in net/packet/af_packet.c). An
// index would not do: an interface that returns from another network namespace has the
// same one again.
func linkOf(fd int, device string) (string, error) {
	ifr, err := unix.NewIfreq(device)
	if err != nil {
		return "", err
	}
	err = unix.IoctlIfreq(fd, unix.SIOCGIFINDEX, ifr)
	if errors.Is(err, unix.ENODEV) {
		return "gone", nil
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
		return "gone", nil
	case err != nil:
		return "", err
	case flags&unix.IFF_UP == 0:
		return "down", nil
	case flags&unix.IFF_RUNNING == 0:
		return "without a carrier", nil
	}
	return LinkUp, nil
}
