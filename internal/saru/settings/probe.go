package settings

import "saru/internal/config"

// maxPorts is how many ports share.probe_ports can name.
const maxPorts = 16

// probe reads share.probe and share.probe_ports.
func (f *File) probe(s *Share) error {
	switch f.Share.Probe {
	case ProbeAct, ProbeShow, ProbeOff:
		s.Probe = f.Share.Probe
	default:
		return config.Invalidf("share.probe = %q: no such value; use %q, %q or %q", f.Share.Probe, ProbeAct, ProbeShow, ProbeOff)
	}
	switch all := f.Share.Ports; {
	case len(all) > maxPorts:
		return config.Invalidf("share.probe_ports names %d ports; use at most %d", len(all), maxPorts)
	case len(all) > 0 && s.IPVS:
		return config.Invalidf("share.probe_ports = %v: with share.target = \"ipvs\" saru probes the services in IPVS; remove the key", all)
	}
	for _, port := range f.Share.Ports {
		if port < 1 || port > 65535 {
			return config.Invalidf("share.probe_ports = %v: %d is not a TCP port; use 1 to 65535", f.Share.Ports, port)
		}
		s.Ports = append(s.Ports, uint16(port))
	}
	return nil
}
