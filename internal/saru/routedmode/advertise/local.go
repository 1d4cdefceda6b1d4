package advertise

import (
	"fmt"
	"net/netip"

	"golang.org/x/sys/unix"

	"saru/internal/base/prefix"
	"saru/internal/saru/settings"
)

// This file keeps the addresses local, whatever saru-fit and saru-last have.
//
// A local route would do for all of them. But after the first one for IPv4, the kernel looks up the
// source of every packet in its routes, until it reboots (fib_has_custom_local_routes, in
// fib_validate_source of net/ipv4/fib_frontend.c). So an IPv4 host address may be put on saru-local
// instead. The kernel makes it local although that interface is down (fib_add_ifaddr). On lo, a
// routing daemon might export the address for ever, and FRR would prefer it to that on saru-fit.

// UseLocalInterface makes Apply put an open share's IPv4 host addresses on saru-local. That does not
// suit servers on the director: to them a local client's datagram then comes by saru-local
// (ipv4_pktinfo_prepare), and the kernel refuses an answer by an interface that is down.
func (in *Interfaces) UseLocalInterface(id int) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.shareByID[id].usesLocalInterface = true
}

// localAddress has the scope of the host, so that it is not chosen as the source of other packets.
var localAddress = address{lifetime: forever, scope: unix.RT_SCOPE_HOST}

// listLocalPrefixes returns the prefixes that must be local. The last address of an IPv4
// network needs its own route, to precede the broadcast route that the kernel adds for it.
func listLocalPrefixes(vips []netip.Prefix) (all []netip.Prefix) {
	for _, p := range vips {
		all = append(all, p)
		if p.Addr().Is4() && p.Bits() < 31 {
			all = append(all, netip.PrefixFrom(prefix.LastAddr(p), 32))
		}
	}
	return all
}

func (u *update) updateLocal(s *shareState, action Action) {
	d, ok := u.readDevice(settings.LocalInterface)
	if !ok {
		return
	}
	onInterface := prefixSet{}
	for _, p := range u.vips {
		if action == Add && p.Addr().Is4() && p.IsSingleIP() {
			// An address that is there stays, since at its deletion FRR 8.4 might drop the wrong route.
			_, has := d.addresses[p]
			onInterface[p] = has || s.usesLocalInterface && u.setAddress(&d, p, localAddress, s.isLocal)
		}
	}
	u.removeAddresses(&d, action != Remove)
	u.updateLocalRoutes(s, action, onInterface)
}

// updateLocalRoutes gives no route to the addresses that are on saru-local. It removes those that
// an earlier release has left for them.
func (u *update) updateLocalRoutes(s *shareState, action Action, onInterface prefixSet) {
	found, err := u.conn.listLocalRoutes()
	if !u.succeeded(err) {
		return
	}
	isComplete := action == Add
	for _, p := range listLocalPrefixes(u.vips) {
		switch {
		case action != Add || found[p] || onInterface[p]:
		case !u.succeeded(u.conn.changeLocalRoute(p, true)):
			isComplete = false
		case s.isLocal && u.former[p]:
			u.noteRepair("the local route for %v was removed", p)
		}
	}
	for p := range found {
		isKept := u.others[p] || u.own[p] && action != Remove && !onInterface[p]
		if !isKept && u.succeeded(u.conn.changeLocalRoute(p, false)) {
			u.removed = append(u.removed, fmt.Sprintf("the local route for %v", p))
		}
	}
	s.isLocal = isComplete
}
