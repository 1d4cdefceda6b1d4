package clientpath

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"saru/internal/base/task"
	"saru/internal/kernel/nl"
)

// A route is the path on which IPVS sends packets to a server.
type route struct {
	link *netlink.LinkAttrs
	// isLocal is true if the server is this director.
	isLocal bool
	// source is the route's source address, in the server's family.
	source netip.Addr
	// nextHop is the server or a gateway.
	nextHop netip.Addr
	// nextHopMAC is the next hop's MAC address, which resolveNextHop sets.
	nextHopMAC mac
}

func findRoute(server netip.Addr) (*route, error) {
	found, err := nl.FindRoute(server, nil)
	if err != nil {
		return nil, fmt.Errorf("this director has no route to %v: %w", server, err)
	}
	link, err := netlink.LinkByIndex(found.LinkIndex)
	if err != nil {
		return nil, fmt.Errorf("read the interface to %v: %w", server, err)
	}
	return &route{link: link.Attrs(), isLocal: found.IsLocal, source: found.Source, nextHop: cmp.Or(found.Gateway, server)}, nil
}

func (r *route) linkUsesARP() bool {
	return len(r.link.HardwareAddr) == len(mac{}) && r.link.RawFlags&unix.IFF_NOARP == 0
}

// errNextHopUnresolved means that the kernel asked for the next hop's MAC, and got no answer.
var errNextHopUnresolved = errors.New("no answer to ARP or neighbour discovery")

// resolveNextHop sets nextHopMAC from the kernel's neighbour table, which IPVS uses too, and
// makes the kernel ask for the MAC if necessary. Only the sleeps between polls count against
// limit, so the neighbour gets its full time even if this process runs late.
func (r *route) resolveNextHop(ctx context.Context, limit time.Duration) error {
	for pause := time.Millisecond; r.linkUsesARP(); pause *= 2 {
		n, err := nl.FindNeighbour(r.link.Index, r.nextHop)
		if errors.Is(err, unix.ENOENT) {
			n = new(netlink.Neigh)
		} else if err != nil {
			return fmt.Errorf("read the neighbour table: %w", err)
		}
		known := len(n.HardwareAddr) == len(mac{})
		if n.State == unix.NUD_NONE || n.State&(unix.NUD_STALE|unix.NUD_FAILED) != 0 {
			// NTF_USE acts like a packet to the neighbour: the kernel finds or confirms its MAC.
			err := netlink.NeighSet(&netlink.Neigh{LinkIndex: r.link.Index, IP: r.nextHop.AsSlice(), Flags: unix.NTF_USE})
			switch {
			case err == nil || known:
			case errors.Is(err, unix.EPERM):
				return ErrNoCapability
			case errors.Is(err, unix.ENOBUFS):
				return fmt.Errorf("the neighbour table is full; raise the sysctl net.%s.neigh.default.gc_thresh3", sysctlFamily(r.nextHop))
			default:
				return fmt.Errorf("resolve %v: %w", r.nextHop, err)
			}
		}
		if known {
			r.nextHopMAC = mac(n.HardwareAddr)
			break
		}
		if limit <= 0 {
			return errNextHopUnresolved
		}
		pause = min(pause, limit)
		limit -= pause
		if !task.Pause(ctx, pause) {
			return ctx.Err()
		}
	}
	return nil
}

func sysctlFamily(addr netip.Addr) string {
	if addr.Is4() {
		return "ipv4"
	}
	return "ipv6"
}

// deleteNeighbourEntryForVIP undoes what a server's answer for the virtual address did to this
// director's neighbour table. Only a director that lacks the address has such an entry.
func (r *route) deleteNeighbourEntryForVIP(virtual netip.Addr) {
	n, err := nl.FindNeighbour(r.link.Index, virtual)
	if err == nil && n.State&unix.NUD_PERMANENT == 0 && string(n.HardwareAddr) == string(r.nextHopMAC[:]) {
		// If this fails, the entry expires by itself.
		_ = netlink.NeighDel(n)
	}
}

// sendRouted sends a whole IP packet to the server through routing and the firewall's output
// chain, as IPVS sends a tunnel's packets.
func sendRouted(server netip.Addr, packet []byte) error {
	fd, err := unix.Socket(nl.FamilyOf(server), unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, unix.IPPROTO_RAW)
	if err != nil {
		return fmt.Errorf("open a raw socket: %w", err)
	}
	defer unix.Close(fd)
	var to unix.Sockaddr = &unix.SockaddrInet6{Addr: server.As16()}
	if server.Is4() {
		to = &unix.SockaddrInet4{Addr: server.As4()}
	}
	if err = unix.Sendto(fd, packet, 0, to); errors.Is(err, unix.EPERM) {
		return fmt.Errorf("this director's firewall or connection tracking drops the packets to %v", server)
	} else if err != nil {
		return fmt.Errorf("send to %v: %w", server, err)
	}
	return nil
}
