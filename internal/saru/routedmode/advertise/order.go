package advertise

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
//     read yet (zebra_if_dplane_result in zebra/interface.c). So for a while after saru-last is
//     created, each Apply repeats its addresses before it renews saru-fit. The order is still wrong
//     if zebra reads both links just between these two steps.

const (
	// lastResortRepeatTime is how far zebra may lag.
	lastResortRepeatTime = 30 * time.Second
	// maxRepeatedAddresses bounds the addresses of all shares together. zebra removes and adds each
	// repeated IPv4 host address. Its route stays, but a thousand of them overload zebra.
	maxRepeatedAddresses = 256
)

// readLastResortDevice is readDevice for saru-last. If it had to be created, saru-fit is deleted,
// and the next readDevice creates that again.
func readLastResortDevice(c kernelConn) (device, error) {
	link, err := findDummy(settings.LastResortInterface)
	isMissing := err == nil && link == nil
	if isMissing {
		if _, err := deleteDummy(settings.FitInterface); err != nil {
			return device{}, err
		}
	}
	last, err := readDevice(c, settings.LastResortInterface)
	last.isCreated = isMissing
	return last, err
}

// updateRepeatDeadline starts the repetition if saru-last was just created, and ends it if there are too
// many addresses. It is never resumed, since zebra may have learned saru-fit alone in the pause.
func (in *Interfaces) updateRepeatDeadline(last *device) {
	if last.isCreated {
		in.repeatUntil = time.Now().Add(lastResortRepeatTime)
	}
	count := 0
	for _, s := range in.shareByID {
		count += len(s.vips)
	}
	if count > maxRepeatedAddresses {
		in.repeatUntil = time.Time{}
	}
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
