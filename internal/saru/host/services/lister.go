package services

import (
	"errors"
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

func dialIPVS() (ipvsClient, error) { return ipvs.Dial() }

// A serviceLister lists services over a connection to IPVS that it keeps open.
type serviceLister struct {
	dial func() (ipvsClient, error)
	// ipvs is nil while the lister is not connected.
	ipvs ipvsClient
}

// withConn connects if necessary, and calls f. After an error the next call connects again,
// because a reloaded ip_vs has a new netlink family (genl_register_family in
// net/netlink/genetlink.c).
func (l *serviceLister) withConn(f func() error) error {
	if l.ipvs == nil {
		c, err := l.dial()
		if err != nil {
			return err
		}
		l.ipvs = c
	}
	if err := f(); err != nil {
		return errors.Join(err, l.close())
	}
	return nil
}

func (l *serviceLister) close() (err error) {
	if l.ipvs != nil {
		err, l.ipvs = l.ipvs.Close(), nil
	}
	return err
}

// listServices lists the services. If withPorts is set, it also lists their real servers'
// ports.
func (l *serviceLister) listServices(withPorts bool) (all []VirtualService, err error) {
	err = l.withConn(func() error {
		services, err := l.ipvs.Services()
		all = make([]VirtualService, len(services))
		for i := 0; i < len(all) && err == nil; i++ {
			all[i].Service = services[i]
			if withPorts {
				all[i].RealServerPorts, err = l.natRealServerPorts(services[i])
			}
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return all, nil
}

// natRealServerPorts returns the ports of a service's real servers under LVS-NAT, sorted.
func (l *serviceLister) natRealServerPorts(s ipvs.Service) (ports []uint16, err error) {
	dests, err := l.ipvs.Dests(s)
	for _, d := range dests {
		if isUnderNAT(d) {
			ports = append(ports, d.Addr.Port())
		}
	}
	slices.Sort(ports)
	return slices.Compact(ports), err
}

func isUnderNAT(d ipvs.Dest) bool { return d.Forward&conntable.FlagFwdMask == conntable.FlagFwdMasq }
