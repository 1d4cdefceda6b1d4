package saru

import (
	"errors"
	"net/netip"
	"slices"

	"saru/internal/desired"
	"saru/internal/saru/preflight"
	"saru/internal/saru/settings"
	"saru/partition/lan"
)

// A misplaced checks that no virtual address is on the LAN interface. It is a
// desired.Object. A killed keepalived or an old network configuration leaves them there.
// saru did not add them, so it does not remove them.
type misplaced struct {
	lan  *lan.LAN
	vips []netip.Prefix
}

func (m *misplaced) String() string { return "virtual addresses of " + m.lan.String() }

// Wanted implements desired.Object.
func (m *misplaced) Wanted() desired.State {
	want := desired.State{}
	for _, v := range m.vips {
		want[settings.VIPText(v)] = "on lo only"
	}
	return want
}

// Found implements desired.Object.
func (m *misplaced) Found() (desired.State, error) {
	found := m.Wanted()
	all, err := m.lan.VIPsOnInterface()
	for _, a := range all {
		found[a.String()] = "on " + m.lan.Device()
	}
	return found, err
}

// Restore implements desired.Object.
func (m *misplaced) Restore() error {
	addrs, err := m.lan.Addrs()
	says := preflight.StrayEffect
	for _, a := range addrs {
		if slices.Contains(m.vips, netip.PrefixFrom(a.Addr(), a.Addr().BitLen())) {
			says += "; " + preflight.RemoveAdvice(a, m.lan.Device())
		}
	}
	return errors.Join(errors.New(says), err)
}
