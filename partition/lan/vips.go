package lan

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"

	"golang.org/x/net/bpf"

	"saru/internal/base/prefix"
	"saru/internal/kernel/sock"
)

// A vipList has the virtual addresses in their order, and indexed for the lookup of each request.
type vipList struct {
	prefixes []netip.Prefix
	index    prefix.Map[struct{}]
}

func newVIPList(vips []netip.Prefix) *vipList {
	list := &vipList{prefixes: vips}
	for _, v := range vips {
		list.index.Set(v, struct{}{})
	}
	return list
}

// VIPs returns the virtual addresses and networks. The caller must not change the result.
func (l *LAN) VIPs() []netip.Prefix { return l.vips.Load().prefixes }

// SetVIPs replaces the virtual addresses, and leaves those that stay untouched. It announces
// nothing. After an error the LAN has its old addresses again, as far as the kernel allows.
//
// It needs Config.Kept, and may be called during Run, but not during Wanted, Found or Restore.
func (l *LAN) SetVIPs(vips []netip.Prefix) error {
	if !l.cfg.Kept {
		return errors.New("lan: a change of the addresses needs Config.Kept")
	}
	old := l.VIPs()
	if err := checkVIPs(vips); err != nil || slices.Equal(old, vips) {
		return err
	}
	return l.inOwnNamespace(func() error {
		if err := l.applyVIPs(slices.Clone(vips)); err != nil {
			return errors.Join(err, l.applyVIPs(old))
		}
		// The addresses are set even if the kernel cannot be read now.
		_ = l.awaitWantedState()
		return nil
	})
}

func (l *LAN) applyVIPs(vips []netip.Prefix) error {
	if err := l.replaceSocketFilter(l.arpSocket, arpFilter, vips); err != nil {
		return fmt.Errorf("lan: ARP on %s: %w", l.cfg.Interface, err)
	}
	if err := l.listenForIPv6(vips); err != nil {
		return fmt.Errorf("lan: IPv6 on %s: %w", l.cfg.Interface, err)
	}
	return l.changes.replaceVIPs(l, vips)
}

// replaceVIPs gives an open LAN other addresses. It adds before it removes, because a new network
// may hold an address that stays.
func (c *Changes) replaceVIPs(l *LAN, vips []netip.Prefix) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	l.vips.Store(newVIPList(vips))
	if err := c.setSysctlsAndAddVIPsLocked(l); err != nil {
		return err
	}
	_, err := c.undoUnneededLocked(l.netlinkHandle)
	return err
}

// listenForIPv6 makes the LAN receive the neighbour discovery messages about vips. It joins the
// new groups before it leaves the old, so that switches see no change for those that stay.
func (l *LAN) listenForIPv6(vips []netip.Prefix) (err error) {
	ifi := &net.Interface{Index: l.ifindex, Name: l.cfg.Interface}
	switch {
	case l.ndSocket != nil:
		err = l.replaceSocketFilter(l.ndSocket, ndFilter, vips)
	case slices.ContainsFunc(vips, isIPv6):
		if l.ndSocket, err = openNDSocket(ifi, vips...); err == nil {
			close(l.ndSocketOpened)
		}
	}
	if err != nil {
		return err
	}
	joined, err := joinSolicitedNodeGroups(ifi, singleIPv6Addrs(vips))
	if err != nil {
		return err
	}
	_ = l.multicastSocket.close() // Nothing was written.
	l.multicastSocket = joined
	return nil
}

func (l *LAN) replaceSocketFilter(socket *os.File, filterFor func(ifindex int, addrs []netip.Prefix) []bpf.Instruction, vips []netip.Prefix) error {
	raw, err := socket.SyscallConn()
	if err != nil {
		return err
	}
	closed := raw.Control(func(fd uintptr) {
		// The kernel charges both filters to net.core.optmem_max while it replaces one, and two large
		// ones do not fit. A packet that passes in between is compared with the addresses anyway.
		err = cmp.Or(sock.AttachFilter(int(fd), filterFor(l.ifindex, nil)...), sock.AttachFilter(int(fd), filterFor(l.ifindex, vips)...))
	})
	return cmp.Or(closed, err)
}

func checkVIPs(vips []netip.Prefix) error {
	for _, v := range vips {
		if !v.IsValid() || v != v.Masked() || v.Addr().Is4In6() {
			return fmt.Errorf("lan: virtual IP %v: use an address or a network", v)
		}
	}
	return nil
}

func isIPv6(v netip.Prefix) bool { return v.Addr().Is6() }
