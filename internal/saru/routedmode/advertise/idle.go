package advertise

import (
	"net/netip"
	"slices"

	"saru/internal/saru/settings"
)

// SetServerAddrs makes Apply keep the host addresses of an open share's servers on an interface that is
// up. Otherwise BIND would wait for the address, and the address for a probe that BIND answers.
func (in *Interfaces) SetServerAddrs(id int, addrs []netip.Prefix) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.shareByID[id].serverAddrs = addrs
}

// updateIdle gives saru-idle the servers' addresses that the other interfaces lack. isAnnounced means that
// those have the virtual addresses, or get them next. An address is never on both, since FRR would then
// take the wrong route: see order.go.
func (u *update) updateIdle(s *shareState, isAnnounced bool) {
	d, ok := u.readDevice(settings.IdleInterface)
	if !ok {
		return
	}
	wanted := slices.DeleteFunc(slices.Clone(s.serverAddrs), func(p netip.Prefix) bool { return isAnnounced && slices.Contains(u.vips, p) })
	for p := range d.addresses {
		if !slices.Contains(wanted, p) && (u.own[p] || !u.others[p]) {
			u.succeeded(u.conn.deleteAddress(d.name, d.index, p))
		}
	}
	for _, p := range wanted {
		if _, has := d.addresses[p]; !has {
			u.setAddress(&d, p, localAddress, false)
		}
	}
}
