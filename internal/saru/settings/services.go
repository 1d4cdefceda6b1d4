package settings

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"saru/internal/config"
)

const (
	// maxProbePorts is how many ports share.probe_ports can name.
	maxProbePorts = 16
	// MaxServices is how many services share.services can name.
	MaxServices = 64
)

// A Service is a server on the directors that the operator has named.
type Service struct {
	// Addr is invalid for a port of share.probe_ports, which some address of the share has.
	Addr  netip.Addr
	Port  uint16
	IsUDP bool
}

// String returns the service as share.services has it. A port of share.probe_ports is a bare number.
func (v Service) String() string {
	switch {
	case !v.Addr.IsValid():
		return fmt.Sprint(v.Port)
	case v.IsUDP:
		return v.AddrPort().String() + "/udp"
	}
	return v.AddrPort().String()
}

// AddrPort returns the service's address and port.
func (v Service) AddrPort() netip.AddrPort { return netip.AddrPortFrom(v.Addr, v.Port) }

// Covers reports whether TCP connections to a port of a virtual address belong to the service.
func (v Service) Covers(to netip.AddrPort) bool {
	hasAddr := !v.Addr.IsValid() || v.Addr == to.Addr()
	return hasAddr && v.Port == to.Port() && !v.IsUDP
}

// NamedServices returns the services of share.services and share.probe_ports.
func (s *Share) NamedServices() []Service {
	all := slices.Clone(s.Services)
	for _, port := range s.ProbePorts {
		all = append(all, Service{Port: port})
	}
	return all
}

// NamedServices returns the services of the last reload, except those whose address is not in force yet.
func (l *Live) NamedServices() []Service {
	inForce := l.Load()
	if inForce.UsesIPVS {
		return nil
	}
	return slices.DeleteFunc(l.Reloaded().NamedServices(), func(v Service) bool { return v.Addr.IsValid() && !inForce.IsVIP(v.Addr) })
}

// IsTracked reports whether a tracker connects to the service's port on this machine. That tracker
// replaces saru's own look at the listener.
func (s *Share) IsTracked(v Service) bool {
	return slices.ContainsFunc(s.Trackers, func(t Tracker) bool {
		if t.Kind != TrackConnect || t.Port != v.Port || v.IsUDP {
			return false
		}
		host := t.Hosts.Addr()
		if s.IsVIP(host) {
			return v.Covers(netip.AddrPortFrom(host, t.Port))
		}
		return host.IsLoopback() || host == s.BindAddr.Addr() || !t.Hosts.IsSingleIP()
	})
}

// validateProbe validates share.probe and share.probe_ports.
func (f *File) validateProbe(s *Share) error {
	switch f.Share.ProbeMode {
	case ProbeAndGiveShareAway, ProbeAndReportOnly, ProbeOff:
		s.ProbeMode = f.Share.ProbeMode
	default:
		return config.Invalidf("share.probe = %q: no such value; use %q, %q or %q", f.Share.ProbeMode, ProbeAndGiveShareAway, ProbeAndReportOnly, ProbeOff)
	}
	switch all := f.Share.ProbePorts; {
	case len(all) > maxProbePorts:
		return config.Invalidf("share.probe_ports names %d ports; use at most %d", len(all), maxProbePorts)
	case len(all) > 0 && s.UsesIPVS:
		return config.Invalidf("share.probe_ports = %v: with share.target = \"ipvs\" saru probes the services in IPVS; remove the key", all)
	}
	for _, port := range f.Share.ProbePorts {
		if port < 1 || port > 65535 {
			return config.Invalidf("share.probe_ports = %v: %d is not a TCP port; use 1 to 65535", f.Share.ProbePorts, port)
		}
		s.ProbePorts = append(s.ProbePorts, uint16(port))
	}
	return nil
}

// validateServices validates share.services. The share's addresses must be known.
func (f *File) validateServices(s *Share) error {
	switch all := f.Share.Services; {
	case len(all) > MaxServices:
		return config.Invalidf("share.services names %d services; use at most %d", len(all), MaxServices)
	case len(all) > 0 && s.UsesIPVS:
		return config.Invalidf("share.services: with share.target = \"ipvs\" saru tests the services in IPVS; remove the key, or set target = \"local\" if the servers run on the directors")
	}
	for _, text := range f.Share.Services {
		v, ok := ParseService(text)
		if !ok {
			return config.Invalidf("share.services: %q is no service; write it as in \"10.9.0.100:80\", \"10.9.0.100:53/udp\" or \"[2001:db8::100]:443\"", text)
		}
		if !s.IsVIP(v.Addr) {
			return config.Invalidf("share.services: %q is at no address of the share; correct it, remove it, or add %v to share.addresses", text, v.Addr)
		}
		if !slices.Contains(s.Services, v) {
			s.Services = append(s.Services, v)
		}
	}
	return nil
}

// ParseService parses an entry of share.services.
func ParseService(text string) (v Service, ok bool) {
	at, protocol, hasProtocol := strings.Cut(strings.ToLower(strings.TrimSpace(text)), "/")
	if hasProtocol && protocol != "tcp" && protocol != "udp" {
		return v, false
	}
	a, err := netip.ParseAddrPort(at)
	return Service{Addr: a.Addr().Unmap(), Port: a.Port(), IsUDP: protocol == "udp"}, err == nil && a.Port() != 0
}
