package saru

import (
	"context"
	"net/netip"
	"time"

	"golang.org/x/sys/unix"

	"saru/internal/saru/api"
	"saru/internal/saru/fault"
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
func (m *routedMode) openGuard() (err error) {
	if s := m.startSettings; needsGuard(s) {
		m.guard, err = guard.Open(s.TableName(), s.VIPs)
	}
	return err
}

func (m *routedMode) closeGuard() error {
	if m.guard == nil {
		return nil
	}
	return m.guard.Close(m.share.keepsKernelState())
}

func (m *routedMode) kernelObjects(context.Context) []requiredKernelObject {
	if m.guard == nil {
		return nil
	}
	return []requiredKernelObject{{Object: m.guard, harmWhileBroken: fault.HarmLasting, faultsOnlyIfRepairRefused: true}}
}

func (m *routedMode) setFilteredVIPs(_ context.Context, _ *settings.Share, vips []netip.Prefix) error {
	if m.guard == nil {
		return nil
	}
	return m.guard.SetVIPs(vips)
}

// guardUDPServices tells the guard the share's UDP services that have a real server.
func (m *routedMode) guardUDPServices(all []services.RoutedService) {
	var served []netip.AddrPort
	for _, v := range all {
		// A firewall mark may stand for UDP too, and its port is guard.AllPorts.
		if v.HasUsableServer && (v.Protocol == unix.IPPROTO_UDP || v.FWMark != 0) && services.IsServiceOfVIPs(m.loadVIPs(), v.Service) {
			served = append(served, v.Addr)
		}
	}
	if err := m.guard.SetUDPServices(time.Now(), served); err != nil {
		m.log.Warn("cannot guard the UDP services", "err", err)
	}
}

// chooseGuardHook takes the guard out of the forwarded packets' way, if the services allow that.
func (m *routedMode) chooseGuardHook(all []services.RoutedService) {
	var plain []ipvs.Service
	for _, v := range all {
		plain = append(plain, v.Service)
	}
	if isAtInput, isKnown := m.resetHook.Choose(time.Now(), m.loadVIPs(), plain); isKnown {
		if err := m.guard.SetHook(isAtInput); err != nil {
			m.log.Warn("cannot move the guard against resets", "err", err)
		}
	}
}

// guardStatus returns nil for a share without a guard.
func (m *routedMode) guardStatus() *api.GuardStatus {
	if m.guard == nil {
		return nil
	}
	c := m.guard.Counts()
	return &api.GuardStatus{Held: c.Held, Sent: c.Sent, Overflowed: c.Overflowed}
}

// removeUnneededGuards removes the guards of an earlier process that none of the shares has now.
func removeUnneededGuards(all []*settings.Share) (removed []string, err error) {
	var needed []string
	for _, s := range all {
		if needsGuard(s) {
			needed = append(needed, s.TableName())
		}
	}
	return guard.Tidy(settings.TablePrefix, needed)
}
