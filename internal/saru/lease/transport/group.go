package transport

import (
	"errors"
	"fmt"
	"net"
	"net/netip"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"saru/internal/base/limit"
	"saru/internal/desired"
	"saru/internal/kernel/nl"
)

// A MulticastMembership is a path's multicast membership, as a desired.Object. The kernel ends the
// membership when the interface with the address of cluster.bind disappears.
type MulticastMembership struct {
	*Path
	bindAddr netip.Addr
	// ifindex is the index of the interface that has joined the group, or 0.
	ifindex int
}

// NewMulticastMembership returns the membership of a path from OpenMulticast. bind is the
// address of its interface.
func NewMulticastMembership(p *Path, bind netip.Addr) *MulticastMembership {
	// After an error the index is 0, and Restore joins again.
	index, _ := FindInterfaceIndex(bind)
	return &MulticastMembership{p, bind, index}
}

func (m *MulticastMembership) String() string { return "heartbeats' multicast group" }

// stateJoined is the desired state of the membership.
const stateJoined = "joined"

// AreChangesReported implements desired.ReportedObject.
func (m *MulticastMembership) AreChangesReported() bool { return true }

// Wanted implements desired.Object.
func (m *MulticastMembership) Wanted() desired.State { return desired.State{m.String(): stateJoined} }

// Found implements desired.Object.
func (m *MulticastMembership) Found() (desired.State, error) {
	index, err := FindInterfaceIndex(m.bindAddr)
	if err != nil {
		return nil, err
	}
	if index != 0 && index == m.ifindex && !m.hasLeftGroup() {
		return desired.State{m.String(): stateJoined}, nil
	}
	return nil, nil
}

// hasLeftGroup reports whether the interface has left the group. An interface that returns
// from another network namespace has its old index, but no memberships. The kernel marks the
// route to a group as local while the interface is a member.
func (m *MulticastMembership) hasLeftGroup() bool {
	const local = 1 << 31 // RTCF_LOCAL of linux/in_route.h
	routes, err := netlink.RouteGetWithOptions(m.groupAddr.Addr[:], &netlink.RouteGetOptions{OifIndex: m.ifindex})
	return err == nil && len(routes) > 0 && uint32(routes[0].Flags)&local == 0
}

// Restore implements desired.Object.
func (m *MulticastMembership) Restore() error {
	index, err := FindInterfaceIndex(m.bindAddr)
	if err != nil || index == 0 {
		return err
	}
	// A socket can have only a few memberships, and it keeps that of a deleted interface.
	if m.ifindex != 0 {
		_ = unix.SetsockoptIPMreqn(m.FD, unix.IPPROTO_IP, unix.IP_DROP_MEMBERSHIP, &unix.IPMreqn{Multiaddr: m.groupAddr.Addr, Ifindex: int32(m.ifindex)})
		m.ifindex = 0
	}
	if err := m.joinGroup(m.bindAddr); err != nil && !errors.Is(err, unix.EADDRINUSE) {
		return fmt.Errorf("join %v: %w", net.IP(m.groupAddr.Addr[:]), err)
	}
	m.ifindex = index
	return nil
}

// FindInterfaceIndex returns the index of the interface that has an address, 0 if none has.
func FindInterfaceIndex(a netip.Addr) (index int, err error) {
	route, err := nl.FindRoute(a, &netlink.RouteGetOptions{FIBMatch: true})
	if limit.IsResourceExhausted(err) {
		return 0, fmt.Errorf("ask for the interface of %v: %w", a, err)
	}
	if !route.IsLocal {
		return 0, nil
	}
	return route.LinkIndex, nil
}
