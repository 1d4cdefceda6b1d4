package transport

import (
	"errors"
	"fmt"
	"net"
	"net/netip"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"saru/internal/desired"
	"saru/internal/limit"
)

// A KeptGroup is a path's multicast membership, as a desired.Object. The membership ends
// with the interface that has the address of cluster.bind.
type KeptGroup struct {
	*Path
	bind  netip.Addr
	index int // of the interface that is a member
}

// KeepGroup returns the membership of a path from OpenGroup. bind is the address of its
// interface.
func KeepGroup(p *Path, bind netip.Addr) *KeptGroup {
	index, _ := interfaceOf(bind) // 0: Restore joins again
	return &KeptGroup{p, bind, index}
}

func (g *KeptGroup) String() string { return "heartbeats' multicast group" }

// joined is how the group must be.
const joined = "joined"

// Wanted implements desired.Object.
func (g *KeptGroup) Wanted() desired.State { return desired.State{g.String(): joined} }

// Found implements desired.Object.
func (g *KeptGroup) Found() (desired.State, error) {
	index, err := interfaceOf(g.bind)
	if err != nil {
		return nil, err
	}
	if index != 0 && index == g.index && !g.dropped() {
		return desired.State{g.String(): joined}, nil
	}
	return nil, nil
}

// dropped reports whether the interface has left the group. One that returns from another
// network namespace has its old index and no memberships. The kernel marks the route to a
// group as local while the interface is a member.
func (g *KeptGroup) dropped() bool {
	const local = 1 << 31 // RTCF_LOCAL of linux/in_route.h
	routes, err := netlink.RouteGetWithOptions(g.to.Addr[:], &netlink.RouteGetOptions{OifIndex: g.index})
	return err == nil && len(routes) > 0 && uint32(routes[0].Flags)&local == 0
}

// Restore implements desired.Object.
func (g *KeptGroup) Restore() error {
	index, err := interfaceOf(g.bind)
	if err != nil || index == 0 {
		return err
	}
	if g.index != 0 { // a socket can have few memberships, and keeps that of a deleted interface
		_ = unix.SetsockoptIPMreqn(g.FD, unix.IPPROTO_IP, unix.IP_DROP_MEMBERSHIP, &unix.IPMreqn{Multiaddr: g.to.Addr, Ifindex: int32(g.index)})
		g.index = 0
	}
	if err := g.join(g.bind); err != nil && !errors.Is(err, unix.EADDRINUSE) {
		return fmt.Errorf("join %v: %w", net.IP(g.to.Addr[:]), err)
	}
	g.index = index
	return nil
}

// interfaceOf returns the index of the interface that has an address, 0 if none has.
func interfaceOf(a netip.Addr) (index int, err error) {
	routes, err := netlink.RouteGetWithOptions(a.AsSlice(), &netlink.RouteGetOptions{FIBMatch: true})
	if limit.IsExhausted(err) {
		return 0, fmt.Errorf("ask for the interface of %v: %w", a, err)
	}
	if err != nil || len(routes) == 0 || routes[0].Type != unix.RTN_LOCAL {
		return 0, nil
	}
	return routes[0].LinkIndex, nil
}
