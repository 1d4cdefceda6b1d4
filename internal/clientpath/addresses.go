package clientpath

import (
	"errors"
	"fmt"
	"net/netip"
	"sync"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// An address is one of this director's, with the network that it belongs to.
type address struct {
	netip.Prefix
	link int
}

// addresses are those from which this director may send.
type addresses []address

// An addressCache keeps the kernel's list for a second, because a director may have thousands
// of addresses and of failing servers. The zero value is ready.
type addressCache struct {
	mu     sync.Mutex
	list   addresses
	readAt time.Time
}

func (c *addressCache) get() (addresses, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Since(c.readAt) < time.Second {
		return c.list, nil
	}
	all, err := netlink.AddrList(nil, netlink.FAMILY_ALL)
	if err != nil && !errors.Is(err, netlink.ErrDumpInterrupted) {
		return nil, fmt.Errorf("read this director's addresses: %w", err)
	}
	c.list, c.readAt = nil, time.Now()
	for _, a := range all {
		const unusable = unix.IFA_F_TENTATIVE | unix.IFA_F_DEPRECATED
		const loopback = 1 // This is LOOPBACK_IFINDEX. Its addresses are virtual, and have no LAN.
		if addr := addrOf(a.IP); addr.IsGlobalUnicast() && a.Flags&unusable == 0 && a.LinkIndex != loopback {
			bits, _ := a.Mask.Size()
			c.list = append(c.list, address{netip.PrefixFrom(addr, bits), a.LinkIndex})
		}
	}
	return c.list, nil
}

// sourceFor returns the address that a server behind a link can best answer from the virtual
// address. It returns the zero address if there is none of that family.
func (all addresses) sourceFor(virtual netip.Addr, link int) (best netip.Addr) {
	bestRank := 0
	for _, a := range all {
		rank := 0
		switch {
		case a.Addr().Is4() != virtual.Is4() || a.Addr() == virtual:
		case a.IsSingleIP(): // It may be another virtual address, which the server has too.
			if a.link == link {
				rank = 1
			}
		case a.link == link:
			rank = 3
		case a.Contains(virtual): // Other networks, such as those of containers, may be unknown to the server.
			rank = 2
		}
		if rank > bestRank {
			best, bestRank = a.Addr(), rank
		}
	}
	return best
}

// onOtherLAN returns this director's address in the network of the virtual address, if that
// network is not on the given link. Otherwise it returns the zero address.
func (all addresses) onOtherLAN(virtual netip.Addr, link int) (found netip.Addr) {
	for _, a := range all {
		switch {
		case !a.Contains(virtual):
		case a.link == link:
			return netip.Addr{}
		case a.Addr() != virtual && !found.IsValid():
			found = a.Addr()
		}
	}
	return found
}
