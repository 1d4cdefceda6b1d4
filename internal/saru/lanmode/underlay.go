package lanmode

import (
	"errors"
	"net/netip"
	"slices"
	"strings"

	"saru/internal/desired"
	"saru/internal/kernel/underlay"
	"saru/internal/saru/settings"
	"saru/partition"
)

// openUnderlay installs the rules for the bridges and bonds beneath the share's interfaces.
func (m *Mode) openUnderlay() (err error) {
	s := m.Settings.Load()
	c := underlay.Config{ShareID: s.ID, Interfaces: s.LANInterfaces(), VIPs: m.listUnderlayAddrs(s.VIPs, s.NextHops), AlwaysFloods: s.Mode == settings.ModeFlood}
	c.IsLocalOnOwnerOnly = s.OwnerNetwork != nil
	c.UsesIPVS = s.UsesIPVS
	c.OnUnsupported = func(err error) {
		m.Log.Warn("this kernel cannot have saru's rules for bridges and bonds; avoid NAT under br_netfilter, balance-alb and balance-tlb", "err", err)
	}
	if s.AcceptsSharedMAC() {
		c.FloodedMACs = append(c.FloodedMACs, s.SharedMAC)
	}
	if inside := s.RealServerSide; inside != nil {
		c.FloodedMACs = append(c.FloodedMACs, inside.SharedMAC)
	}
	m.underlay, err = underlay.Open(c)
	return err
}

// listUnderlayAddrs returns all addresses for which this director may answer. Under LVS-NAT that
// includes the real servers' gateway.
func (m *Mode) listUnderlayAddrs(vips, nextHops []netip.Prefix) []netip.Prefix {
	if inside := m.Settings.Start.RealServerSide; inside != nil {
		return slices.Concat(vips, partition.Hosts(inside.GatewayAddr))
	}
	return slices.Concat(vips, nextHops)
}

// underlayRules makes an Adapter a desired.Object.
type underlayRules struct{ *underlay.Adapter }

func (underlayRules) String() string { return "the ruleset for bridges and bonds" }

func (r underlayRules) Wanted() desired.State { return desired.State{r.String(): "in place"} }

func (r underlayRules) Found() (desired.State, error) {
	if intact, err := r.IsIntact(); !intact {
		return desired.State{r.String(): "gone or changed"}, err
	}
	return r.Wanted(), nil
}

// sendsPacketsOn reports whether clients' packets may leave this director again. IPVS needs no IP
// forwarding for direct routing and tunnels, so the kernel does not switch LRO off for those.
func sendsPacketsOn(s *settings.Share) bool { return s.Mode.ForwardsFrames() || s.UsesIPVS }

// disabledLRO keeps large receive offload off on an interface whose frames saru forwards. It is a
// desired.Object. A stop leaves the offload off, since switching it may reset the link.
type disabledLRO struct{ device string }

func (disabledLRO) String() string { return "large receive offload (LRO)" }

// AreChangesReported implements desired.ReportedObject.
func (disabledLRO) AreChangesReported() bool { return true }

func (d disabledLRO) Wanted() desired.State { return desired.State{d.String(): "off"} }

func (d disabledLRO) Found() (desired.State, error) {
	devices, err := underlay.FindLRO(d.device)
	if len(devices) > 0 {
		return desired.State{d.String(): "on for " + strings.Join(devices, ", ")}, err
	}
	return d.Wanted(), err
}

// Restore always returns the advice, which is shown only if the offload stays on.
func (d disabledLRO) Restore() error {
	return errors.Join(underlay.DisableLRO(d.device), errors.New("forwarded uploads may stall; switch it off in the driver or the hypervisor"))
}

// disableLRO runs before the director has clients, since some drivers reset the link. The
// reconciler reports a failure.
func (m *Mode) disableLRO() {
	device := m.Settings.Start.Interface
	if outcome, _ := desired.Reconcile(disabledLRO{device}); len(outcome.RepairedDifferences) > 0 {
		m.Log.Info("switched large receive offload (LRO) off, because its packets cannot be forwarded", "interface", device)
	}
}
