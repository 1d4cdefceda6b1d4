package lan

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"runtime"
	"strings"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"saru/internal/desired"
	"saru/internal/limit"
	"saru/internal/sysctl"
)

// A LAN is a desired.Object: its addresses, sysctls and memberships. An address counts
// as present if the kernel routes it to this host.

// The wanted states of an address and of a reverse path filter.
const (
	isLocal   = "on lo"
	notStrict = "loose, or off"
)

// A new IPv6 address becomes usable some milliseconds later, after a kernel worker has
// run (addrconf_dad_work in net/ipv6/addrconf.c).
const (
	settleEvery = 5 * time.Millisecond
	settleLooks = 20
)

// Wanted implements desired.Object.
func (l *LAN) Wanted() desired.State {
	want := l.wantedMemberships()
	for _, s := range l.settings() {
		want[dotted(s.key)] = s.value
	}
	if l.has4() {
		want[dotted(conf(l.cfg.Interface, "rp_filter"))] = notStrict
	}
	for _, v := range l.cfg.VIPs {
		want[vipName(v)] = isLocal
	}
	return want
}

// Found implements desired.Object. The sysctls of a missing interface count as correct.
func (l *LAN) Found() (desired.State, error) {
	var found desired.State
	err := l.atHome(func() (err error) {
		if found, err = l.foundMemberships(); err != nil {
			return err
		}
		for _, s := range l.settings() {
			is, err := sysctl.Read(s.key)
			if errors.Is(err, fs.ErrNotExist) {
				is, err = s.value, nil
			}
			if err != nil {
				return fmt.Errorf("sysctl: %w", err)
			}
			found[dotted(s.key)] = is
		}
		is, err := strict(l.cfg.Interface)
		found[dotted(conf(l.cfg.Interface, "rp_filter"))] = map[bool]string{true: "strict", false: notStrict}[is]
		return err
	})
	if err != nil {
		return nil, err
	}
	for _, v := range l.cfg.VIPs {
		routes, err := l.handle.RouteGet(v.Addr().AsSlice())
		if limit.IsExhausted(err) {
			return nil, fmt.Errorf("ask for %v: %w", v, err)
		}
		if err == nil && len(routes) > 0 && routes[0].Type == unix.RTN_LOCAL {
			found[vipName(v)] = isLocal
		}
	}
	return found, nil
}

// VIPsOnInterface returns the virtual addresses that the interface has itself. The kernel
// answers ARP requests and solicitations for them, and clients send all to this host.
func (l *LAN) VIPsOnInterface() ([]netip.Addr, error) {
	return onInterface(l.handle.RouteGetWithOptions, l.ifindex, l.cfg.VIPs)
}

// Addrs returns the addresses of the interface, each with the length of its subnet.
func (l *LAN) Addrs() (all []netip.Prefix, err error) {
	addrs, err := l.lists.Addrs(l.ifindex)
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
	return onInterface(netlink.RouteGetWithOptions, ifi.Index, vips)
}

func onInterface(get func(net.IP, *netlink.RouteGetOptions) ([]netlink.Route, error), index int, vips []netip.Prefix) (all []netip.Addr, err error) {
	for _, v := range vips {
		// Ask for the route through this interface, which ignores the addresses of lo.
		routes, err := get(v.Addr().AsSlice(), &netlink.RouteGetOptions{FIBMatch: true, OifIndex: index})
		if limit.IsExhausted(err) {
			return nil, fmt.Errorf("lan: ask for %v: %w", v, err)
		}
		if err == nil && len(routes) > 0 && routes[0].Type == unix.RTN_LOCAL && v.IsSingleIP() {
			all = append(all, v.Addr())
		}
	}
	return all, nil
}

// Restore implements desired.Object.
func (l *LAN) Restore() error {
	l.restored.Add(1)
	if err := l.atHome(func() error { return errors.Join(l.changes.makeAgain(l), l.rejoin()) }); err != nil {
		return err
	}
	for range settleLooks {
		if found, err := l.Found(); err != nil || len(desired.Differences(l.Wanted(), found)) == 0 {
			return err
		}
		time.Sleep(settleEvery)
	}
	return nil
}

// atHome calls f on a thread in the network namespace of Open, because sysctls belong
// to the thread's namespace. It fails if it gets no such thread.
func (l *LAN) atHome(f func() error) error {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	here, err := sysctl.Namespace()
	if err != nil {
		return err
	}
	if here != l.home {
		return fmt.Errorf("this thread is in the network namespace %s, not in %s", here, l.home)
	}
	return f()
}

// keeper maintains the LAN unless Config.Kept is set.
func (l *LAN) keeper() *desired.Reconciler {
	return desired.NewReconciler(func(_ desired.Object, f desired.Outcome) {
		for _, what := range append(f.Restored, f.Broken...) {
			if l.cfg.Changed != nil {
				l.cfg.Changed(what)
			}
		}
	}, l)
}

func vipName(v netip.Prefix) string {
	if v.IsSingleIP() {
		return v.Addr().String()
	}
	return v.String()
}

func dotted(key string) string { return strings.ReplaceAll(key, "/", ".") }
