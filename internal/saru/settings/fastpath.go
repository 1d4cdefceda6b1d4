package settings

import "saru/internal/config"

// The values of share.fast_path.
const (
	FastPathOff = "off"
	FastPathTC  = "tc"
	FastPathXDP = "xdp"
)

// HasFastPath reports whether this node forwards the share's established flows without IPVS.
func (s *Share) HasFastPath() bool {
	return s.HasAddresses() && (s.FastPath == FastPathTC || s.FastPath == FastPathXDP)
}

// validateFastPath validates share.fast_path.
func (f *File) validateFastPath(s *Share) error {
	s.FastPath = f.Share.FastPath
	switch {
	case s.FastPath != FastPathOff && s.FastPath != FastPathTC && s.FastPath != FastPathXDP:
		return config.Invalidf("share.fast_path = %q: no such value; use %q, %q or %q", s.FastPath, FastPathOff, FastPathTC, FastPathXDP)
	case !s.HasFastPath():
		return nil
	case !s.UsesIPVS:
		return config.Invalidf("share.fast_path = %q: it repeats what IPVS does, and share.target is %q; remove the key", s.FastPath, f.Share.TrafficTarget)
	case s.HasFilter() && !s.MayUseBPF():
		return config.Invalidf("share.fast_path = %q: only with backend %q or %q; set one, or remove the key", s.FastPath, BackendAuto, BackendBPF)
	}
	return nil
}
