package route

import (
	"net/netip"
	"time"

	"saru/internal/saru/settings"
)

// This file works around a fault of FRR 8.4, which Debian 12 has (FRRouting/frr pull request
// 13340). If two interfaces have one network, and one of them loses it or renews it, zebra deletes
// the route that it learned last, whichever interface that is on. It then takes a drained director
// for a fit one until its own restart. So zebra must always learn an address on saru-fit last:
//
//   - At its start it reads the interfaces in the order of their creation. So saru-last is
//     created first.
//   - An address is added to or removed from saru-last only while saru-fit lacks it.
//   - zebra reads links and addresses in two threads, and ignores an address whose link it has not
//     read yet (zebra_if_dplane_result in zebra/interface.c). So while saru-last is new, its addresses
//     are repeated before each renewal of saru-fit.

const (
	// lastResortRepeatTime is for how long saru-last counts as new. It is how far zebra may lag.
	lastResortRepeatTime = 30 * time.Second
	// maxRepeatedAddresses bounds the addresses of all shares together. zebra walks an interface's
	// list for each repetition, and a thousand of them overload it.
	maxRepeatedAddresses = 256
)

// readLastResortDevice is readDevice for saru-last. If it had to be created, saru-fit is deleted,
// and the next readDevice creates that again.
func readLastResortDevice(c kernelConn) (device, error) {
	if link, err := findDummy(settings.LastResortInterface); err == nil && link == nil {
		if _, err := deleteDummy(settings.FitInterface); err != nil {
			return device{}, err
		}
	}
	return readDevice(c, settings.LastResortInterface)
}

// A linkAge tracks since when this process has known an interface.
type linkAge struct {
	index   int
	foundAt time.Time
}

// update takes the interface's current index, and returns its age.
func (a *linkAge) update(index int, now time.Time) time.Duration {
	if index != a.index {
		a.index, a.foundAt = index, now
	}
	return now.Sub(a.foundAt)
}

// shouldRepeatLastResort reports whether saru-last is new, and a repetition affordable.
func (in *Interfaces) shouldRepeatLastResort(last *device) bool {
	count := 0
	for _, s := range in.shareByID {
		count += len(s.vips)
	}
	return in.lastResortAge.update(last.index, time.Now()) < lastResortRepeatTime && count <= maxRepeatedAddresses
}

// repeatLastResort makes the kernel announce the addresses that were found on saru-last again. A
// routing daemon that knows them changes no route. An error is ignored, because the kernel's state is
// right without the repetition.
func (u *update) repeatLastResort(last *device) {
	var found []netip.Prefix
	for _, p := range u.vips {
		if last.addresses[p] != lastResortAddress || last.lacksPeer(p) {
			continue
		}
		found = append(found, p)
		if last.peers[p] {
			_ = u.conn.changePeer(last.name, last.index, p, true)
		}
	}
	renewAddresses(last.index, found, lastResortAddress)
}

// liftPreferred removes the addresses from saru-fit that action is about to change on saru-last.
// updatePreferred puts them back, if they are still wanted.
func (u *update) liftPreferred(last *device, action Action) {
	var fit *device
	for _, p := range u.vips {
		found, has := last.addresses[p]
		if isChanging := action == Add && found != lastResortAddress || action == Remove && has; !isChanging {
			continue
		}
		if fit == nil {
			d, _ := u.readDevice(settings.FitInterface) // After an error it has no addresses.
			fit = &d
		}
		if _, has := fit.addresses[p]; has {
			u.lifted[p] = u.succeeded(u.conn.deleteAddress(fit.name, fit.index, p))
		}
	}
}
