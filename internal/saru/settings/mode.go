package settings

import (
	"slices"

	"saru/internal/config"
	"saru/membership"
)

// mode validates share.mode, and the keys that only some modes have.
func (f *File) mode(s *Share) error {
	c := &f.Share
	switch c.Mode {
	case ModeFlood:
	case ModeForward:
		s.Forward = true
	case ModeAuto:
		s.Forward, s.Auto = true, true
	case ModeSingle:
		s.Single = true
		return f.single(s)
	default:
		return config.Bad("share.mode = %q: no such value; use %q, %q, %q or %q", c.Mode, ModeFlood, ModeForward, ModeAuto, ModeSingle)
	}
	switch {
	case len(c.Prefer) > 0:
		return config.Bad("share.prefer = %q: in mode %q all directors serve; set share.mode = %q, or remove the key", c.Prefer, c.Mode, ModeSingle)
	case !c.failsBack():
		return config.Bad("share.failback = false: in mode %q all directors serve; set share.mode = %q, or remove the key", c.Mode, ModeSingle)
	case s.Auto && c.Backend == BackendQueues:
		return config.Bad("share.backend = %q: mode %q needs backend %q or %q; use one, or choose a mode", c.Backend, ModeAuto, BackendRules, BackendBPF)
	}
	return nil
}

func (s *ShareSection) failsBack() bool { return s.Failback == nil || *s.Failback }

// single validates the keys of mode single.
func (f *File) single(s *Share) error {
	c := &f.Share
	switch {
	case c.Inside != nil && c.Inside.MAC != "":
		return config.Bad("share.inside.mac = %q: mode %q uses the interfaces' own addresses; remove the key", c.Inside.MAC, ModeSingle)
	case c.XDP:
		return config.Bad("share.xdp = true: in mode %q no other director's packets arrive; remove the key", ModeSingle)
	case len(c.Prefer) > membership.MaxNodes:
		return config.Bad("share.prefer names %d directors; a cluster has at most %d", len(c.Prefer), membership.MaxNodes)
	}
	for i, name := range c.Prefer {
		if err := config.Name("share.prefer", name, membership.MaxName); err != nil {
			return err
		}
		if slices.Contains(c.Prefer[:i], name) {
			return config.Bad("share.prefer names %q twice; remove one", name)
		}
	}
	s.Preference = membership.Preference{Order: c.Prefer, Failback: c.failsBack()}
	return nil
}

// Mode returns the value of share.mode.
func (s *Share) Mode() string {
	switch {
	case s.Single:
		return ModeSingle
	case s.Auto:
		return ModeAuto
	case s.Forward:
		return ModeForward
	}
	return ModeFlood
}

// OwnMAC reports whether s.MAC is the interface's own, and so differs between directors.
func (s *Share) OwnMAC() bool { return s.Forward || s.Single }

// FollowsServices reports whether the filter depends on the services in IPVS. In mode
// single it needs only the real servers' ports under LVS-NAT.
func (s *Share) FollowsServices() bool {
	return s.IPVS && len(s.VIPs) > 0 && (!s.Single || s.Inside != nil)
}
