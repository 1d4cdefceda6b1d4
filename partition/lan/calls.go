package lan

import (
	"cmp"
	"errors"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"saru/internal/kernel/iproute"
	"saru/internal/kernel/nl"
	"saru/internal/kernel/owncalls"
	"saru/internal/kernel/sysctl"
)

// This file keeps package owncalls in step with the open LANs; see Config.CallsFrom. No client
// depends on it, so a failure is only reported.

// ownCalls is what the host's own calls need in the kernel.
type ownCalls struct {
	routes *owncalls.Routes
	guard  *owncalls.Guard
	// routesErr and answersErr are the results of the last updates.
	routesErr, answersErr error
	// isFailureReported is set until an update succeeds again.
	isFailureReported bool
}

func (c *Changes) openOwnCallsLocked() error {
	if c.calls != nil {
		return nil
	}
	routes, err := owncalls.OpenRoutes()
	if err != nil {
		return err
	}
	c.calls = &ownCalls{routes: routes, guard: owncalls.NewGuard()}
	return nil
}

// updateOwnCallsLocked repairs the guard and accept_local, and follows the LANs and the
// machine's addresses.
func (c *Changes) updateOwnCallsLocked() {
	calls := c.calls
	if calls == nil {
		return
	}
	hasChanged := c.areCallsOutdated
	c.areCallsOutdated = false
	if hasChanged || calls.routesErr != nil {
		calls.routesErr = c.setCallRoutesLocked()
	}
	// A kernel that has refused the guard is not asked again every second.
	if hasChanged || !errors.Is(calls.answersErr, unix.ENOENT) {
		calls.answersErr = c.admitAnswersLocked()
	}
	err := cmp.Or(calls.routesErr, calls.answersErr)
	if err != nil && !calls.isFailureReported && c.OwnCallsFailed != nil {
		c.OwnCallsFailed(err)
	}
	calls.isFailureReported = err != nil
	if len(c.openLANs) == 0 {
		// Closing a netlink socket loses nothing.
		_ = errors.Join(calls.routes.Close(), calls.guard.Close())
		c.calls = nil
	}
}

// admitAnswersLocked sets accept_local behind the guard. Where the operator has set it, all stays as it is.
func (c *Changes) admitAnswersLocked() error {
	var devices []string
	for _, l := range c.openLANs {
		if !l.needsAcceptLocal() || sysctl.IsOn(acceptLocalPath("all")) {
			continue
		}
		key := acceptLocalPath(l.cfg.Interface)
		if _, isOurs := c.state.Sysctls[key]; isOurs || sysctl.IsOff(key) {
			devices = append(devices, l.cfg.Interface)
		}
	}
	slices.Sort(devices)
	devices = slices.Compact(devices)
	err := c.calls.guard.Set(devices)
	if err != nil {
		return err
	}
	for _, device := range devices {
		err = cmp.Or(err, c.state.setSysctl(acceptLocalPath(device), "1"))
	}
	return err
}

func acceptLocalPath(where string) string { return ipv4SysctlPath(where, "accept_local") }

func (l *LAN) needsAcceptLocal() bool { return l.cfg.CallsFrom == l.cfg.Interface && l.hasIPv4VIP() }

// NoteAdoption makes Config.CallsFrom also apply to addresses that another program has added, and
// that the caller will delete. list returns those. It must not use the Changes or a LAN.
func (c *Changes) NoteAdoption(list func() map[netip.Addr]bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.listAdopted = list
	c.areCallsOutdated = true
}

func (c *Changes) setCallRoutesLocked() (err error) {
	var isAdopted map[netip.Addr]bool
	if c.listAdopted != nil {
		isAdopted = c.listAdopted()
	}
	want := map[netip.Addr]owncalls.Route{}
	for _, l := range c.openLANs {
		if l.cfg.CallsFrom == "" {
			continue
		}
		// A missing interface has a fault of its own.
		if listErr := l.addCallRoutesTo(want, isAdopted); !errors.Is(listErr, unix.ENODEV) {
			err = cmp.Or(err, listErr)
		}
	}
	return cmp.Or(err, c.calls.routes.Set(want))
}

// addCallRoutesTo adds a route for each virtual address that the machine has now.
func (l *LAN) addCallRoutesTo(want map[netip.Addr]owncalls.Route, isAdopted map[netip.Addr]bool) error {
	link, err := l.netlinkDumpConn.Link(l.cfg.CallsFrom)
	if err != nil {
		return err
	}
	holder := loIndex
	if l.cfg.CallerMakesVIPsLocal {
		holder = l.ifindex
	}
	held, heldErr := l.netlinkDumpConn.Addrs(holder)
	own, ownErr := l.netlinkDumpConn.Addrs(link.Index)
	if err := cmp.Or(heldErr, ownErr); err != nil {
		return err
	}
	isVIP := map[netip.Addr]bool{}
	for _, v := range l.VIPs() {
		isVIP[v.Addr()] = v.IsSingleIP() && v.Addr().IsGlobalUnicast()
	}
	isSarus := func(a nl.Addr) bool { return isAddedBySaru(a) || isAdopted[a.Addr()] }
	// For IPv6, the flag of a secondary address marks a temporary one.
	const unfit = unix.IFA_F_SECONDARY | unix.IFA_F_TENTATIVE | unix.IFA_F_DEPRECATED
	own = slices.DeleteFunc(own, func(a nl.Addr) bool {
		return isVIP[a.Addr()] || isSarus(a) || a.Flags&unfit != 0 || a.Scope != unix.RT_SCOPE_UNIVERSE
	})
	for _, a := range held {
		vip := a.Addr()
		// Elsewhere a route would outlast saru, or hide another program's address on an owner from VIPsOnInterface.
		mayHaveRoute := isSarus(a) || vip.Is4() && holder == loIndex
		route := owncalls.Route{LinkIndex: holder, Source: chooseCallSource(own, vip)}
		if vip.Is4() && l.needsAcceptLocal() {
			route.LinkIndex = l.ifindex
		}
		if isVIP[vip] && mayHaveRoute && route.Source.IsValid() {
			want[vip] = route
		}
	}
	return nil
}

func isAddedBySaru(a nl.Addr) bool {
	return a.Protocol == ourRouteProtocol || a.Protocol == iproute.Protocol
}

// chooseCallSource returns the own address in the subnet of vip, or else the first of its family.
func chooseCallSource(own []nl.Addr, vip netip.Addr) (source netip.Addr) {
	for _, a := range own {
		if a.Contains(vip) {
			return a.Addr()
		}
		if !source.IsValid() && a.Addr().Is4() == vip.Is4() {
			source = a.Addr()
		}
	}
	return source
}
