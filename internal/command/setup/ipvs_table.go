package setup

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"time"

	"saru/health"
	checks "saru/internal/checkd/settings"
	"saru/internal/checkd/writer"
	"saru/internal/config"
	"saru/ipvs"
)

func readIPVSServices() (_ []*checks.Service, err error) {
	c, err := ipvs.Dial()
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	return servicesFromKernel(c)
}

// servicesFromKernel returns the sections of checkd.toml that describe the kernel's IPVS table.
func servicesFromKernel(k writer.Kernel) (all []*checks.Service, _ error) {
	w := writer.New(k)
	if err := w.ReadServices(); err != nil {
		return nil, err
	}
	ids := w.ServiceIDs()
	slices.SortFunc(ids, func(a, b health.ServiceID) int { return cmp.Compare(a.String(), b.String()) })
	for _, id := range ids {
		if err := w.ReadServers(id, time.Now()); err != nil {
			return nil, err
		}
		service, _ := w.Service(id)
		s := toCheckdService(service.Virtual)
		for _, r := range service.Servers {
			s.AddServer(s.Start, checks.Server{
				Address: r.Addr.String(), ForwardingMethod: formatForwardMethod(r.Real), Weight: r.Weight, UpperThreshold: r.Upper, LowerThreshold: r.Lower, Quiesce: true,
			})
		}
		all = append(all, s)
	}
	return all, nil
}

var ipvsTableLocation = checks.FileLine{File: "IPVS"}

func toCheckdService(v health.Virtual) *checks.Service {
	s := &checks.Service{
		SectionOrigin: checks.SectionOrigin{Start: ipvsTableLocation}, Protocol: v.ID.Protocol, Scheduler: v.Scheduler,
		OnePacket: v.OnePacket, PersistenceTimeout: config.Duration(v.Persistent), PersistenceEngine: v.Engine,
	}
	if v.ID.Mark != 0 {
		s.Marks, s.IPv6 = checks.FirewallMarks{v.ID.Mark}, v.ID.IPv6
	} else {
		s.Listen = checks.StringList{v.ID.Addr.String()}
	}
	for i, flag := range []health.SchedulerFlags{health.Flag1, health.Flag2, health.Flag3} {
		if v.Flags&flag != 0 {
			s.SchedulerFlags = append(s.SchedulerFlags, fmt.Sprintf("flag-%d", i+1))
		}
	}
	if v.Netmask.Is4() {
		s.Netmask = v.Netmask.String()
	} else if v.Netmask.Is6() {
		ones, _ := net.IPMask(v.Netmask.AsSlice()).Size()
		s.Netmask = strconv.Itoa(ones)
	}
	return s
}

func formatForwardMethod(r health.Real) string {
	switch r.Forward {
	case health.DirectRouting:
		return "dr"
	case health.NAT:
		return "nat"
	}
	method := cmp.Or(r.Tunnel.Type, "tun")
	if method == "gue" {
		method += fmt.Sprintf(":%d", r.Tunnel.Port)
	}
	if r.Tunnel.Checksum != "" {
		method += "+" + r.Tunnel.Checksum
	}
	return method
}
