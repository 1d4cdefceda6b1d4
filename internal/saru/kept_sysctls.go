package saru

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"

	"saru/internal/desired"
	"saru/internal/saru/settings"
)

// A required is the sysctls that saru needs and leaves to the operator, as a desired.Object:
// it does not start without them (preflight.Inspect), and others change them later.
type required struct{ desired.State }

// requiredBy returns the values that the settings need.
func requiredBy(s *settings.Share) required {
	want := desired.State{}
	if s.IPVS && len(s.VIPs) > 0 {
		want["net.ipv4.vs.sloppy_tcp"], want["net.ipv4.vs.sloppy_sctp"] = "0", "0"
	}
	switch {
	case s.Inside == nil:
	case s.Inside.Address.Is4():
		want["net.ipv4.ip_forward"] = "1"
	default:
		want["net.ipv6.conf.all.forwarding"] = "1"
	}
	return required{want}
}

func (r required) String() string { return "sysctls" }

// Wanted implements desired.Object.
func (r required) Wanted() desired.State { return r.State }

// Found implements desired.Object. Where IPVS is not there yet, it starts with the right
// values.
func (r required) Found() (desired.State, error) {
	found := desired.State{}
	for key, want := range r.State {
		b, err := os.ReadFile("/proc/sys/" + strings.ReplaceAll(key, ".", "/"))
		if errors.Is(err, fs.ErrNotExist) {
			b, err = []byte(want), nil
		}
		if err != nil {
			return nil, fmt.Errorf("sysctl: %w", err)
		}
		found[key] = strings.TrimSpace(string(b))
	}
	return found, nil
}

// Restore implements desired.Object.
func (r required) Restore() error {
	return errors.New("saru does not change it; set it with sysctl(8)")
}
