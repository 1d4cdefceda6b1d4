package services

import (
	"slices"

	"saru/internal/saru/settings"
	"saru/ipvs"
)

// A derivation is a list of services, with the settings and the shape that Divide derives from it.
type derivation struct {
	services []Virtual
	settings *settings.Share
	shape    uint64
}

// SetGather applies a new share.gather, as if the services had changed.
func (r *Follower) SetGather(g settings.Gather) { r.gather.Store(&g) }

// updateDesired derives the division from the services. It skips unchanged services: there may
// be thousands, and they are read each second.
//
// A table without the share's services requires nothing. It is usually about to be filled
// again, and a change for it would delay the change back by seconds.
func (r *Follower) updateDesired(all []Virtual) {
	share := new(*r.active.settings)
	if g := r.gather.Load(); g != nil {
		share.Gather = *g
	}
	if !slices.ContainsFunc(all, func(v Virtual) bool { return IsServiceOf(share.VIPs, v.Service) }) {
		all = r.active.services
	}
	same := func(a, b Virtual) bool { return a.Service == b.Service && slices.Equal(a.Ports, b.Ports) }
	if last := r.desired.settings; last != nil && last.Gather == share.Gather && slices.EqualFunc(all, r.desired.services, same) {
		return
	}
	next := Divide(share, all)
	r.desired = derivation{all, next, next.Shape()}
	if r.desired.shape == r.active.shape {
		r.active.services, r.activeCoversDesired = all, true
		return
	}
	all = withPortsOf(all, r.active.services)
	if r.activeCoversDesired = share.Inside != nil && Divide(share, all).Shape() == r.active.shape; r.activeCoversDesired {
		r.active.services = all
	}
}

// wantedShape returns the shape that this director asks the others for.
//
// Under LVS-NAT the shape contains the real servers' ports. Health checkers remove real
// servers and add them again, which must not change the division. So the shape stays while
// only ports have gone. A director that starts meanwhile knows these ports only if checkd is
// its health checker. Otherwise it asks for the shape without them. Then all directors give the
// ports up, as the newcomer could not join otherwise.
func (r *Follower) wantedShape() uint64 {
	if !r.activeCoversDesired || r.desired.shape == r.active.shape {
		return r.desired.shape
	}
	notAsked := r.directorsNotWanting(settings.ShapeText(r.desired.shape))
	for _, name := range r.directorsNotWanting(settings.ShapeText(r.active.shape)) {
		if !slices.Contains(notAsked, name) {
			return r.desired.shape
		}
	}
	return r.active.shape
}

// withPortsOf returns a copy of all in which each service also has the real servers' ports that
// it has in earlier.
func withPortsOf(all, earlier []Virtual) []Virtual {
	key := func(v Virtual) ipvs.Service {
		return ipvs.Service{Family: v.Family, Protocol: v.Protocol, Addr: v.Addr, FWMark: v.FWMark}
	}
	had := map[ipvs.Service][]uint16{}
	for _, v := range earlier {
		had[key(v)] = v.Ports
	}
	all = slices.Clone(all)
	for i, v := range all {
		ports := slices.Concat(v.Ports, had[key(v)])
		slices.Sort(ports)
		all[i].Ports = slices.Compact(ports)
	}
	return all
}
