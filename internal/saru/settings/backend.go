package settings

import (
	"fmt"
	"net"

	"saru/internal/config"
)

// modeAndBackend validates share.mode, share.backend and share.xdp.
func (f *File) modeAndBackend(s *Share) error {
	if s.Backend = f.Share.Backend; s.Backend != BackendRules && s.Backend != BackendQueues && s.Backend != BackendBPF {
		return config.Bad("share.backend = %q: no such value; use %q, %q or %q", s.Backend, BackendRules, BackendBPF, BackendQueues)
	}
	if s.XDP = f.Share.XDP; s.XDP && s.Backend != BackendBPF {
		return config.Bad("share.xdp = true: only with backend %q; set that, or remove the key", BackendBPF)
	}
	if err := f.mode(s); err != nil {
		return err
	}
	if s.OwnMAC() && !s.Auto && f.Share.MAC != "" {
		return config.Bad("share.mac = %q: mode %q uses the interfaces' own addresses; remove the key", f.Share.MAC, s.Mode())
	}
	if s.Forward && s.XDP {
		return config.Bad("share.xdp = true: mode %q forwards other directors' packets, which XDP would drop; remove the key", s.Mode())
	}
	if f.Share.Inside != nil && (s.Forward || s.Backend == BackendQueues) {
		return config.Bad("share.inside: only with mode %q or %q, and backend %q or %q", ModeFlood, ModeSingle, BackendRules, BackendBPF)
	}
	return nil
}

// macs sets the MACs that the share's mode needs.
func (f *File) macs(s *Share, ifi *net.Interface) (err error) {
	if s.Mode() != ModeForward {
		s.SharedMAC, err = f.sharedMAC(s, ifi)
	}
	if s.MAC = s.SharedMAC; s.OwnMAC() {
		s.MAC = ifi.HardwareAddr
	}
	return err
}

// sharedMAC reads the MAC that the directors share on a LAN that floods.
func (f *File) sharedMAC(s *Share, ifi *net.Interface) (net.HardwareAddr, error) {
	if err := usable("share.interface", ifi, !s.OwnMAC()); err != nil {
		return nil, err
	}
	text := f.Share.MAC
	if text == "" {
		text = fmt.Sprintf("02:00:5e:00:01:%02x", s.ID)
	}
	return sharedMAC("share.mac", text, ifi)
}
