package route

import "saru/internal/saru/settings"

// This file works around a fault of FRR 8.4, which Debian 12 has (FRRouting/frr pull request
// 13340). If two interfaces have one network, and one of them loses it or renews it, zebra deletes
// the route that it learned last, whichever interface that is on. It then takes a drained director
// for a fit one until its own restart. So zebra must always learn an address on saru-fit last:
//
//   - At its start it reads the interfaces in the order of their creation. So saru-last is
//     created first.
//   - An address is added to or removed from saru-last only while saru-fit lacks it.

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
