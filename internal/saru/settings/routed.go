package settings

import (
	"cmp"
	"net/netip"
	"time"

	"saru/internal/config"
	"saru/internal/kernel/nl"
	"saru/partition"
)

// This file has what is special about a share in mode routed.

// The dummy interfaces whose addresses a routing daemon announces. All routed shares of a
// director use the same two, so that the daemon's configuration names no address.
const (
	// FitInterface has the addresses while the director is ready, each for Route.Hold.
	FitInterface = "saru-fit"
	// LastResortInterface has them for as long as the director can forward at all.
	LastResortInterface = "saru-last"
)

// LocalInterface keeps the IPv4 host addresses local, whether they are announced or not. It is
// down, so that no routing daemon exports them from there.
const LocalInterface = "saru-local"

// IdleInterface has the addresses of servers on the director that are not announced as such. Some
// servers, such as BIND, listen only at the addresses of interfaces that are up.
const IdleInterface = "saru-idle"

// RouteInterfaces are all interfaces of mode routed.
var RouteInterfaces = []string{FitInterface, LastResortInterface, LocalInterface, IdleInterface}

const (
	// minRouteHold lets two renewals be late. They come each second, and the kernel counts
	// lifetimes in whole seconds.
	minRouteHold = 3 * time.Second
	maxRouteHold = time.Hour
	// maxRouteLinger lets a drain end within the time that a remote command may take.
	maxRouteLinger = time.Minute
)

// A RouteSection holds the keys of the section [share.route].
type RouteSection struct {
	Hold       *config.Duration `toml:"hold"`
	Linger     *config.Duration `toml:"linger"`
	LastResort *bool            `toml:"last_resort"`
}

// A Route is a validated RouteSection.
type Route struct {
	// Hold is how long the preferred route outlives a dead saru or syncd, in whole seconds.
	Hold time.Duration
	// Linger is how long a drain waits after the last client's packet.
	Linger time.Duration
	// LastResort is false if a director that is not ready withdraws its route.
	LastResort bool
}

func defaultRouteSection() RouteSection {
	return RouteSection{Hold: new(config.Duration(10 * time.Second)), Linger: new(config.Duration(3 * time.Second)), LastResort: new(true)}
}

// route returns the section's values, with the defaults for unset keys.
func (r RouteSection) route() Route {
	r.fillDefaults()
	return Route{Hold: r.Hold.Std(), Linger: r.Linger.Std(), LastResort: *r.LastResort}
}

func (r *RouteSection) fillDefaults() {
	d := defaultRouteSection()
	r.Hold = cmp.Or(r.Hold, d.Hold)
	r.Linger = cmp.Or(r.Linger, d.Linger)
	r.LastResort = cmp.Or(r.LastResort, d.LastResort)
}

// ElectsOwner reports whether one director at a time is the share's owner. In mode routed the
// owner only runs the programs of [notify], and all directors forward.
func (s *Share) ElectsOwner() bool {
	return s.Mode.HasSingleOwner() || s.Mode.IsRouted() && len(s.File.Share.PreferredOwners) > 0
}

// RoutersHashAddresses reports whether the operator says that the routers of a routed share
// choose a director without looking at ports. All connections of a client to one virtual
// address then reach one director.
func (s *Share) RoutersHashAddresses() bool {
	return s.HashedField&(partition.SrcPort|partition.DstPort) == 0
}

// validateRoute validates [share.route], and refuses the keys of a LAN in mode routed.
func (f *File) validateRoute(s *Share) error {
	c := &f.Share
	s.Route = c.Route.route()
	if !s.Mode.IsRouted() {
		if s.Route != defaultRouteSection().route() {
			return config.Invalidf("share.route: mode %q announces no route; set share.mode = %q, or remove the section", s.Mode, ModeRouted)
		}
		return nil
	}
	switch r := s.Route; {
	case r.Hold < minRouteHold || r.Hold > maxRouteHold || r.Hold%time.Second != 0:
		return config.Invalidf("share.route.hold = %q: use whole seconds from 3s to 1h", config.Duration(r.Hold))
	case r.Linger < 0 || r.Linger > maxRouteLinger:
		return config.Invalidf("share.route.linger = %q: use 0s to 1m", config.Duration(r.Linger))
	case c.Inside != nil:
		return config.Invalidf("share.inside: LVS-NAT does not work in mode %q, since a reply can reach a director before its connection does; reach the real servers by tunnel", s.Mode)
	case c.Interface != "":
		return config.Invalidf("share.interface = %q: in mode %q clients' packets may come by any interface; remove the key", c.Interface, s.Mode)
	case c.MAC != "":
		return config.Invalidf("share.mac = %q: mode %q has no shared MAC; remove the key", c.MAC, s.Mode)
	case c.XDP:
		return config.Invalidf("share.xdp = true: mode %q has no filter; remove the key", s.Mode)
	case c.Backend != BackendNftables:
		return config.Invalidf("share.backend = %q: mode %q has no filter; remove the key", c.Backend, s.Mode)
	}
	return nil
}

// listAddrsOnRouteInterfaces returns the virtual addresses that this or an earlier run has put on
// its interfaces. A virtual network is there by its first address.
func listAddrsOnRouteInterfaces() map[netip.Addr]bool {
	found := map[netip.Addr]bool{}
	for _, name := range RouteInterfaces {
		ifi, err := nl.InterfaceByName(name)
		if err != nil {
			continue
		}
		addrs, _ := ifi.Addrs() // An interface that is gone by now has none.
		for _, a := range addrs {
			if p, err := netip.ParsePrefix(a.String()); err == nil {
				found[p.Addr()] = true
			}
		}
	}
	return found
}
