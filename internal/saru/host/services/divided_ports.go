package services

import (
	"net/netip"
	"reflect"
	"slices"

	"saru/internal/interdaemon/natports"
)

// dividedPorts are the real servers' ports that a share with these addresses divides.
type dividedPorts struct {
	addrs []netip.Prefix
	ports natports.Ports
}

// listDividedPorts returns the ports that the active division covers. It returns none if the division
// cannot send a real server's answer to the wrong director, or if the director is starting and has no services yet.
func (u *DivisionUpdater) listDividedPorts() dividedPorts {
	u.mu.Lock()
	defer u.mu.Unlock()
	s := u.activeDivision.settings
	if s.RealServerSide == nil || s.Mode.HasSingleOwner() {
		return dividedPorts{}
	}
	own := dividedPorts{slices.Clone(s.VIPs), natports.Ports{}}
	for _, v := range u.activeDivision.services {
		if IsServiceOfVIPs(s.VIPs, v.Service) {
			own.ports.Add(v.Service, v.RealServerPorts...)
		}
	}
	return own
}

// publishDividedPorts tells checkd of the ports, unless it knows them already. checkd gives a server
// on any other port no weight.
func (u *DivisionUpdater) publishDividedPorts(next dividedPorts) {
	if u.publishedPorts != nil && reflect.DeepEqual(*u.publishedPorts, next) {
		return
	}
	path := natports.DivisionFilePath(natports.Dir, u.currentSettings.Load().ControlSocket)
	if err := natports.WriteDivision(path, next.addrs, next.ports); err != nil {
		u.log.Warn("cannot tell checkd which ports are divided, so new servers under NAT may get clients too early", "err", err)
		// An outdated file would keep clients from them for good.
		_ = natports.WriteDivision(path, nil, nil)
	}
	u.publishedPorts = &next
}
