package services

import (
	"fmt"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"saru/health"
	"saru/internal/checkd/writer"
	"saru/internal/config"
	"saru/internal/saru/fault"
	"saru/internal/saru/settings"
	"saru/ipvs"
)

// This file has the rules that virtual services must keep in the modes routed and spread, where any
// director may get any packet. It does no I/O.

// maglevScheduler is the only scheduler that makes the same choice on all directors. The table of
// sh depends on the order in which the real servers were added.
const maglevScheduler = "mh"

// A RoutedService is what the rules need to know of a virtual service.
type RoutedService struct {
	ipvs.Service
	HasServerBehindNAT bool
	// HasUsableServer means that IPVS has a real server with a weight.
	HasUsableServer bool
}

// addNATServer records a real server under LVS-NAT. One that runs on the director itself does not
// count, since its replies pass no router.
func (s *RoutedService) addNATServer(a netip.Addr) {
	s.HasServerBehindNAT = s.HasServerBehindNAT || !a.IsLoopback() && a != s.Addr.Addr()
}

// FromConfigured returns checkd's services as IPVS has them while all their real servers are up.
func FromConfigured(configured []health.Service) []RoutedService {
	all := make([]RoutedService, len(configured))
	for i, service := range configured {
		all[i].Service = writer.ToService(service.Virtual)
		for _, server := range service.Servers {
			if server.Forward == health.NAT {
				all[i].addNATServer(server.Addr.Addr())
			}
		}
		if r := service.Fallback; r != nil && r.Forward == health.NAT {
			all[i].addNATServer(r.Addr.Addr())
		}
	}
	return all
}

// CheckServersAreNoNextHops returns an error if a real server of checkd's file has the address of a next hop.
func CheckServersAreNoNextHops(cfg *settings.Config, configured []health.Service) error {
	for _, service := range configured {
		for _, server := range service.Servers {
			if a := server.Addr.Addr(); slices.ContainsFunc(cfg.Shares, func(s *settings.Share) bool { return s.IsNextHop(a) }) {
				return config.Invalidf("%v is a real server and in share.next_hops, so the directors would take its packets; use a free address of the LAN for one of them", a)
			}
		}
	}
	return nil
}

// SloppyMode says for which protocols IPVS schedules a packet from the middle of a connection.
type SloppyMode struct{ TCP, SCTP bool }

// A routedRule describes services that mode routed cannot serve correctly.
type routedRule struct {
	name                  string
	isBrokenBy            func(v RoutedService) bool
	impact, cause, remedy string
}

func listRoutedRules(s *settings.Share, sloppy SloppyMode) []routedRule {
	const useMaglev = `use the scheduler "mh" without the flag mh-port`
	natRemedy := "reach the real servers by tunnel"
	if s.Mode.DealsAddresses() {
		natRemedy = "use direct routing or a tunnel"
	}
	sloppyRule := func(name string, isOn bool, protocol uint8) routedRule {
		return routedRule{
			name:       name,
			isBrokenBy: func(v RoutedService) bool { return isOn && mayCarry(v, protocol) && v.Scheduler != maglevScheduler },
			impact:     "a connection to %s that changes its director may be reset",
			cause:      "net.ipv4.vs." + name + " gives it to any real server if it arrives before its record",
			remedy:     `set that to 0, or use the scheduler "mh"`,
		}
	}
	return []routedRule{
		{
			name:       "nat",
			isBrokenBy: func(v RoutedService) bool { return v.HasServerBehindNAT },
			impact:     "clients of %s may wait or get no answer",
			cause:      "under LVS-NAT a reply can reach a director that does not know its connection",
			remedy:     natRemedy,
		},
		{
			// A peer's kernel does not use a mirrored template for the data connections.
			name: "ftp",
			isBrokenBy: func(v RoutedService) bool {
				return IsFTP(v.Service) && isSplitByRouter(s, v) && !hashesClientAddress(v)
			},
			impact: "FTP transfers of %s may fail",
			cause:  "a data connection can reach another director than its control connection, and so another real server",
			remedy: useMaglev,
		},
		{
			name: "persistence",
			isBrokenBy: func(v RoutedService) bool {
				isPersistent := v.Flags&ipvs.ServicePersistent != 0 && !IsFTP(v.Service)
				return isPersistent && isSplitByRouter(s, v) && !hashesClientAddress(v) && !s.RoutersHashAddresses()
			},
			impact: "a client of %s may meet several real servers",
			cause:  "its first connections can reach different directors, and each chooses for itself",
			remedy: useMaglev + `; or make the routers hash addresses alone, and set share.sense = "src-addr"`,
		},
		sloppyRule("sloppy_tcp", sloppy.TCP, unix.IPPROTO_TCP),
		sloppyRule("sloppy_sctp", sloppy.SCTP, unix.IPPROTO_SCTP),
	}
}

// isSplitByRouter reports whether the connections of one client can reach several directors. In mode
// spread that takes next hops, or a firewall mark for several addresses.
func isSplitByRouter(s *settings.Share, v RoutedService) bool {
	if !s.Mode.DealsAddresses() {
		return true
	}
	isOfOtherFamily := func(p netip.Prefix) bool { return p.Addr().Is4() != (v.Family == unix.AF_INET) }
	countInFamily := func(all []netip.Prefix) int { return len(slices.DeleteFunc(slices.Clone(all), isOfOtherFamily)) }
	return countInFamily(s.NextHops) > 0 || v.FWMark != 0 && countInFamily(s.VIPs) > 1
}

func hashesClientAddress(v RoutedService) bool {
	return v.Scheduler == maglevScheduler && v.Flags&ipvs.ServiceSched2 == 0
}

// mayCarry reports whether v may get packets of a protocol. A firewall mark can stand for any.
func mayCarry(v RoutedService, protocol uint8) bool { return v.FWMark != 0 || v.Protocol == protocol }

// CheckRoutedRules returns a fault for each rule of mode routed, which is active if services of
// the share s break the rule. A service may be listed twice.
func CheckRoutedRules(s *settings.Share, all []RoutedService, sloppy SloppyMode) []fault.Fault {
	all = keepServicesOf(s, all)
	var faults []fault.Fault
	for _, rule := range listRoutedRules(s, sloppy) {
		var names []string
		for _, v := range all {
			if rule.isBrokenBy(v) {
				names = append(names, serviceLabel(v.Service))
			}
		}
		slices.Sort(names)
		f := fault.Fault{Source: fault.SourceRoutedServices, Subject: rule.name}
		names = slices.Compact(names)
		if len(names) > 0 {
			f.Impact = fmt.Sprintf(rule.impact, fault.List(names, len(names)))
			f.Message = rule.cause
			f.Remedy = rule.remedy
			// The verdict shows it. A warning would lack the services' names.
			f.IsHiddenFromStatus = true
		}
		faults = append(faults, f)
	}
	return faults
}

// GainsFromSloppyTCP reports whether all services use the scheduler mh for TCP, and s has such a
// service. A director then finds the real server of a connection whose record it lacks.
func GainsFromSloppyTCP(s *settings.Share, all []RoutedService) bool {
	isTCP := func(v RoutedService) bool { return mayCarry(v, unix.IPPROTO_TCP) }
	return slices.ContainsFunc(keepServicesOf(s, all), isTCP) &&
		!slices.ContainsFunc(all, func(v RoutedService) bool { return isTCP(v) && v.Scheduler != maglevScheduler })
}

// FindUnservedVIPs returns those of vips that have services, but none with a usable real server. A
// firewall mark may serve any address of its family, so it never counts against one.
func FindUnservedVIPs(vips []netip.Prefix, all []RoutedService) (unserved []netip.Prefix) {
	dead := slices.DeleteFunc(slices.Clone(all), func(v RoutedService) bool { return v.HasUsableServer || v.FWMark != 0 })
	for _, p := range vips {
		belongs := func(v RoutedService) bool { return IsServiceOfVIPs([]netip.Prefix{p}, v.Service) }
		serves := func(v RoutedService) bool { return v.HasUsableServer && belongs(v) }
		if slices.ContainsFunc(dead, belongs) && !slices.ContainsFunc(all, serves) {
			unserved = append(unserved, p)
		}
	}
	return unserved
}

func keepServicesOf(s *settings.Share, all []RoutedService) []RoutedService {
	return slices.DeleteFunc(slices.Clone(all), func(v RoutedService) bool { return !IsServiceOfVIPs(s.VIPs, v.Service) })
}
