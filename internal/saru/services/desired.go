package services

import (
	"slices"

	"saru/internal/saru/settings"
	"saru/ipvs"
)

// An asked is a list of services with the division that it requires.
type asked struct {
	services []Virtual
	settings *settings.Share
	shape    uint64
}

// SetGather applies a new share.gather, as if the services had changed.
func (r *Follower) SetGather(g settings.Gather) { r.gather.Store(&g) }

// follow derives the division from the services. It skips unchanged services: there may
// be thousands, and they are read each second.
//
// A table without the share's services requires nothing. It is usually about to be filled
// again, and a change for it would delay the change back by seconds.
func (r *Follower) follow(all []Virtual) {
	is := new(*r.now.settings)
	if g := r.gather.Load(); g != nil {
		is.Gather = *g
	}
	if !slices.ContainsFunc(all, func(v Virtual) bool { return IsServiceOf(is.VIPs, v.Service) }) {
		all = r.now.services
	}
	same := func(a, b Virtual) bool { return a.Service == b.Service && slices.Equal(a.Ports, b.Ports) }
	if last := r.asked.settings; last != nil && last.Gather == is.Gather && slices.EqualFunc(all, r.asked.services, same) {
		return
	}
	next := Divide(is, all)
	r.asked = asked{all, next, next.Shape()}
	if r.asked.shape == r.now.shape {
		r.now.services, r.covered = all, true
		return
	}
	all = withPortsOf(all, r.now.services)
	if r.covered = is.Inside != nil && Divide(is, all).Shape() == r.now.shape; r.covered {
		r.now.services = all
	}
}

// wanted returns the shape that this director asks the others for.
//
// Under LVS-NAT the shape contains the real servers' ports. Health checkers remove real
// servers and add them again, which must not change the division. So the shape stays while
// only ports have gone. A director that starts meanwhile knows these ports only if checkd is
// its health checker. Otherwise it asks for the shape without them. Then all give them up, or
// it could not join.
func (r *Follower) wanted() uint64 {
	if !r.covered || r.asked.shape == r.now.shape {
		return r.asked.shape
	}
	notAsked := r.differ(settings.ShapeText(r.asked.shape))
	for _, name := range r.differ(settings.ShapeText(r.now.shape)) {
		if !slices.Contains(notAsked, name) {
			return r.asked.shape
		}
	}
	return r.now.shape
}

// withPortsOf returns all, each with the real servers' ports that it had earlier, too.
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
