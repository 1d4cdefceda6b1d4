package services

import (
	"slices"

	"saru/internal/saru/settings"
	"saru/ipvs"
)

// A derivedDivision is a list of IPVS services, with the settings that DeriveSettings derives
// from them, and the hashes of the resulting plan.
type derivedDivision struct {
	services []VirtualService
	settings *settings.Share
	// shape identifies the division. It does not cover the addresses, which change apart from it.
	shape uint64
	// fullShape covers the addresses too. Gossip has this hash, as version 0.1.0 does.
	fullShape uint64
}

func newDerivedDivision(all []VirtualService, s *settings.Share) derivedDivision {
	return derivedDivision{all, s, s.AddresslessShape(), s.Shape()}
}

// SetGather applies a reloaded value of share.gather. The division is then derived again, as
// if the services had changed.
func (u *DivisionUpdater) SetGather(g settings.Gather) { u.reloadedGather.Store(&g) }

// updateDesiredDivision derives the division from the services. It skips unchanged services:
// there may be thousands, and they are read each second.
//
// If IPVS has none of the share's services, the division stays. The table is usually about to
// be filled again, and changing the division now would delay the change back by seconds.
func (u *DivisionUpdater) updateDesiredDivision(all []VirtualService) {
	share := new(*u.activeDivision.settings)
	if g := u.reloadedGather.Load(); g != nil {
		share.Gather = *g
	}
	if !slices.ContainsFunc(all, func(v VirtualService) bool { return IsServiceOfVIPs(share.VIPs, v.Service) }) {
		all = u.activeDivision.services
	}
	same := func(a, b VirtualService) bool {
		return a.Service == b.Service && slices.Equal(a.RealServerPorts, b.RealServerPorts)
	}
	if last := u.desiredDivision.settings; last != nil && last.Gather == share.Gather && slices.EqualFunc(all, u.desiredDivision.services, same) {
		return
	}
	next := DeriveSettings(share, all)
	u.desiredDivision = newDerivedDivision(all, next)
	if u.desiredDivision.shape == u.activeDivision.shape {
		u.activeDivision.services, u.activeCoversDesired = all, true
		if u.activeDivision.settings.HasInheritedDivision() {
			// The new addresses need no other division.
			u.activeDivision = u.desiredDivision
			u.currentSettings.Store(next)
		}
		return
	}
	all = withEarlierRealServerPorts(all, u.activeDivision.services)
	u.activeCoversDesired = share.RealServerSide != nil && DeriveSettings(share, all).AddresslessShape() == u.activeDivision.shape
	if u.activeCoversDesired {
		u.activeDivision.services = all
	}
}

// wantedDivision returns the division that this director proposes to the others.
//
// Under LVS-NAT the shape contains the real servers' ports. Health checkers remove real
// servers and add them again, which must not change the division. So the shape stays while
// only ports have gone. A director that starts meanwhile knows these ports only if checkd is
// its health checker. Otherwise it asks for the shape without them. Then all directors give the
// ports up, as the newcomer could not join otherwise.
func (u *DivisionUpdater) wantedDivision() derivedDivision {
	if !u.activeCoversDesired || u.desiredDivision.shape == u.activeDivision.shape {
		return u.desiredDivision
	}
	notAsked := u.directorsNotWantingShape(settings.ShapeText(u.desiredDivision.fullShape))
	for _, name := range u.directorsNotWantingShape(settings.ShapeText(u.activeDivision.fullShape)) {
		if !slices.Contains(notAsked, name) {
			return u.desiredDivision
		}
	}
	return u.activeDivision
}

// withEarlierRealServerPorts returns a copy of all in which each service also has the real
// servers' ports that it has in earlier.
func withEarlierRealServerPorts(all, earlier []VirtualService) []VirtualService {
	key := func(v VirtualService) ipvs.Service {
		return ipvs.Service{Family: v.Family, Protocol: v.Protocol, Addr: v.Addr, FWMark: v.FWMark}
	}
	had := map[ipvs.Service][]uint16{}
	for _, v := range earlier {
		had[key(v)] = v.RealServerPorts
	}
	all = slices.Clone(all)
	for i, v := range all {
		ports := slices.Concat(v.RealServerPorts, had[key(v)])
		slices.Sort(ports)
		all[i].RealServerPorts = slices.Compact(ports)
	}
	return all
}
