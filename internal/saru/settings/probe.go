package settings

import "saru/internal/config"

// maxProbePorts is how many ports share.probe_ports can name.
const maxProbePorts = 16

// validateProbe validates share.probe and share.probe_ports.
func (f *File) validateProbe(s *Share) error {
	switch f.Share.Probe {
	case ProbeAct, ProbeShow, ProbeOff:
		s.Probe = f.Share.Probe
	default:
		return config.Invalidf("share.probe = %q: no such value; use %q, %q or %q", f.Share.Probe, ProbeAct, ProbeShow, ProbeOff)
	}
	switch all := f.Share.ProbePorts; {
	case len(all) > maxProbePorts:
		return config.Invalidf("share.probe_ports names %d ports; use at most %d", len(all), maxProbePorts)
	case len(all) > 0 && s.IPVS:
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
