package routedmode

import (
	"context"
	"net/netip"
	"time"

	"golang.org/x/sys/unix"

	"saru/internal/saru/api"
	"saru/internal/saru/fault"
	"saru/internal/saru/host/repair"
	"saru/internal/saru/host/services"
	"saru/internal/saru/routedmode/guard"
	"saru/internal/saru/settings"
	"saru/ipvs"
)

// This file connects package guard to mode routed.

// needsGuard reports whether a connection that this director does not know may yet arrive. With
// target = "local" nothing mirrors connections, so a held reset would only make the client wait.
func needsGuard(s *settings.Share) bool { return s.HasRoutes() && s.UsesIPVS }

// openGuard must precede the routes, which bring the packets.
func (m *Mode) openGuard() (err error) {
	if s := m.Settings.Start; needsGuard(s) {
		m.guard, err = guard.Open(s.TableName(), s.VIPs)
	}
	return err
}

func (m *Mode) closeGuard() error {
	if m.guard == nil {
		return nil
	}
	return m.guard.Close(false)
}

// KernelObjects lists the guard.
func (m *Mode) KernelObjects(context.Context) []repair.Object {
	if m.guard == nil {
		return nil
	}
	return []repair.Object{{Object: m.guard, HarmWhileBroken: fault.HarmLasting, FaultsOnlyIfRepairRefused: true}}
}

// SetFilteredVIPs makes the guard cover vips.
func (m *Mode) SetFilteredVIPs(_ context.Context, _ *settings.Share, vips []netip.Prefix) error {
	if m.guard == nil {
		return nil
	}
	return m.guard.SetVIPs(vips)
}

// guardUDPServices tells the guard the share's UDP services that have a real server.
func (m *Mode) guardUDPServices(all []services.RoutedService) {
	var served []netip.AddrPort
	for _, v := range all {
		// A firewall mark may stand for UDP too, and its port is guard.AllPorts.
		if v.HasUsableServer && (v.Protocol == unix.IPPROTO_UDP || v.FWMark != 0) && services.IsServiceOfVIPs(m.Settings.VIPs(), v.Service) {
			served = append(served, v.Addr)
		}
	}
	if err := m.guard.SetUDPServices(time.Now(), served); err != nil {
		m.Log.Warn("cannot guard the UDP services", "err", err)
	}
}

// chooseGuardHook takes the guard out of the forwarded packets' way, if the services allow that.
func (m *Mode) chooseGuardHook(all []services.RoutedService) {
	var plain []ipvs.Service
	for _, v := range all {
		plain = append(plain, v.Service)
	}
	if isAtInput, isKnown := m.resetHook.Choose(time.Now(), m.Settings.VIPs(), plain); isKnown {
		if err := m.guard.SetHook(isAtInput); err != nil {
			m.Log.Warn("cannot move the guard against resets", "err", err)
		}
	}
}

// guardStatus returns nil for a share without a guard.
func (m *Mode) guardStatus() *api.GuardStatus {
	if m.guard == nil {
		return nil
	}
	c := m.guard.Counts()
	return &api.GuardStatus{Held: c.Held, Sent: c.Sent, Overflowed: c.Overflowed}
}
