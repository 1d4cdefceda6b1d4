package services

import (
	"slices"

	"saru/internal/saru/settings"
	"saru/ipvs"
)

// A derivedDivision is a list of IPVS services, with the settings that DeriveSettings derives
// from them, and the hash of the resulting plan (shape).
type derivedDivision struct {
	services []VirtualService
	settings *settings.Share
	shape    uint64
}

// SetGather applies a reloaded value of share.gather. The division is then derived again, as
// if the services had changed.
func (r *DivisionUpdater) SetGather(g settings.Gather) { r.reloadedGather.Store(&g) }

// updateDesiredDivision derives the division from the services. It skips unchanged services:
// there may be thousands, and they are read each second.
//
// If IPVS has none of the share's services, the division stays. The table is usually about to
// be filled again, and changing the division now would delay the change back by seconds.
func (r *DivisionUpdater) updateDesiredDivision(all []VirtualService) {
	share := new(*r.activeDivision.settings)
	if g := r.reloadedGather.Load(); g != nil {
		share.Gather = *g
	}
	if !slices.ContainsFunc(all, func(v VirtualService) bool { return IsServiceOfVIPs(share.VIPs, v.Service) }) {
		all = r.activeDivision.services
	}
	same := func(a, b VirtualService) bool {
		return a.Service == b.Service && slices.Equal(a.RealServerPorts, b.RealServerPorts)
	}
	if last := r.desiredDivision.settings; last != nil && last.Gather == share.Gather && slices.EqualFunc(all, r.desiredDivision.services, same) {
		return
	}
	next := DeriveSettings(share, all)
	r.desiredDivision = derivedDivision{all, next, next.Shape()}
	if r.desiredDivision.shape == r.activeDivision.shape {
		r.activeDivision.services, r.activeCoversDesired = all, true
		return
	}
	all = withEarlierRealServerPorts(all, r.activeDivision.services)
	if r.activeCoversDesired = share.RealServerSide != nil && DeriveSettings(share, all).Shape() == r.activeDivision.shape; r.activeCoversDesired {
		r.activeDivision.services = all
	}
}

// wantedShape returns the hash (shape) of the plan that this director proposes to the others.
//
// Under LVS-NAT the shape contains the real servers' ports. Health checkers remove real
// servers and add them again, which must not change the division. So the shape stays while
// only ports have gone. A director that starts meanwhile knows these ports only if checkd is
// its health checker. Otherwise it asks for the shape without them. Then all directors give the
// ports up, as the newcomer could not join otherwise.
func (r *DivisionUpdater) wantedShape() uint64 {
	if !r.activeCoversDesired || r.desiredDivision.shape == r.activeDivision.shape {
		return r.desiredDivision.shape
	}
	notAsked := r.directorsNotWantingShape(settings.ShapeText(r.desiredDivision.shape))
	for _, name := range r.directorsNotWantingShape(settings.ShapeText(r.activeDivision.shape)) {
		if !slices.Contains(notAsked, name) {
			return r.desiredDivision.shape
		}
	}
	return r.activeDivision.shape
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
