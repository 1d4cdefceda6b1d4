package services

import (
	"errors"
	"slices"

	"saru/conntable"
	"saru/ipvs"
)

// A serviceLister is an ipvs.Client.
type serviceLister interface {
	Services() ([]ipvs.Service, error)
	Dests(ipvs.Service) ([]ipvs.Dest, error)
	Close() error
}

func dialIPVS() (serviceLister, error) { return ipvs.Dial() }

// A lister keeps a connection to IPVS.
type lister struct {
	dial func() (serviceLister, error)
	ipvs serviceLister // nil until the next use
}

// use calls f while l.ipvs is connected. After an error the next call connects again: a
// reloaded ip_vs has a new netlink family (genl_register_family in net/netlink/genetlink.c).
func (l *lister) use(f func() error) error {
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

func (l *lister) close() (err error) {
	if l.ipvs != nil {
		err, l.ipvs = l.ipvs.Close(), nil
	}
	return err
}

// virtuals lists the services, with their real servers' ports if those matter.
func (l *lister) virtuals(ports bool) (all []Virtual, err error) {
	err = l.use(func() error {
		services, err := l.ipvs.Services()
		all = make([]Virtual, len(services))
		for i := 0; i < len(all) && err == nil; i++ {
			if all[i].Service = services[i]; ports {
				all[i].Ports, err = l.masqueraded(services[i])
			}
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return all, nil
}

// masqueraded returns the ports of a service's real servers under LVS-NAT, sorted.
func (l *lister) masqueraded(s ipvs.Service) (ports []uint16, err error) {
	dests, err := l.ipvs.Dests(s)
	for _, d := range dests {
		if d.Forward&conntable.FlagFwdMask == conntable.FlagFwdMasq {
			ports = append(ports, d.Addr.Port())
		}
	}
	slices.Sort(ports)
	return slices.Compact(ports), err
}
