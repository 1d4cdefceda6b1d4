package services

import (
	"slices"

	"saru/conntable"
	"saru/ipvs"
)

// An ipvsClient is the part of ipvs.Client that this package uses.
type ipvsClient interface {
	Services() ([]ipvs.Service, error)
	Dests(ipvs.Service) ([]ipvs.Dest, error)
	Close() error
}

// A Lister reads IPVS over a connection that it opens at its first use. After an error it connects
// again, because a reloaded ip_vs has a new netlink family (genl_register_family in
// net/netlink/genetlink.c). The zero value is ready for use.
type Lister struct {
	// dial replaces ipvs.Dial if it is set.
	dial func() (ipvsClient, error)
	// ipvs is nil while the Lister is not connected.
	ipvs ipvsClient
}

// queryIPVS connects if necessary, and makes one request.
func queryIPVS[T any](l *Lister, request func(ipvsClient) ([]T, error)) ([]T, error) {
	if l.dial == nil {
		l.dial = func() (ipvsClient, error) { return ipvs.Dial() }
	}
	if l.ipvs == nil {
		c, err := l.dial()
		if err != nil {
			return nil, err
		}
		l.ipvs = c
	}
	rows, err := request(l.ipvs)
	if err != nil {
		l.Close()
	}
	return rows, err
}

// Close closes the connection, if there is one.
func (l *Lister) Close() {
	if l.ipvs != nil {
		_ = l.ipvs.Close() // Nothing was written.
		l.ipvs = nil
	}
}

func (l *Lister) listServices() ([]ipvs.Service, error) { return queryIPVS(l, ipvsClient.Services) }

// ListRealServers returns the real servers of s. A service that is gone has none.
func (l *Lister) ListRealServers(s ipvs.Service) ([]ipvs.Dest, error) {
	return queryIPVS(l, func(c ipvsClient) ([]ipvs.Dest, error) { return c.Dests(s) })
}

// listVirtualServices lists the services. If withPorts is set, it also lists their real servers' ports.
func (l *Lister) listVirtualServices(withPorts bool) ([]VirtualService, error) {
	services, err := l.listServices()
	if err != nil {
		return nil, err
	}
	all := make([]VirtualService, len(services))
	for i, s := range services {
		all[i].Service = s
		if withPorts {
			if all[i].RealServerPorts, err = l.natRealServerPorts(s); err != nil {
				return nil, err
			}
		}
	}
	return all, nil
}

// natRealServerPorts returns the ports of a service's real servers under LVS-NAT, sorted.
func (l *Lister) natRealServerPorts(s ipvs.Service) (ports []uint16, err error) {
	dests, err := l.ListRealServers(s)
	for _, d := range dests {
		if isUnderNAT(d) {
			ports = append(ports, d.Addr.Port())
		}
	}
	slices.Sort(ports)
	return slices.Compact(ports), err
}

func isUnderNAT(d ipvs.Dest) bool { return d.Forward&conntable.FlagFwdMask == conntable.FlagFwdMasq }
