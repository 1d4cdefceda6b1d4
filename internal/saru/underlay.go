package saru

import (
	"net/netip"
	"slices"

	"saru/internal/desired"
	"saru/internal/kernel/underlay"
	"saru/internal/saru/settings"
	"saru/partition"
)

// openUnderlay installs the rules for the bridges and bonds beneath the share's interfaces.
func (ls *lanShare) openUnderlay() (err error) {
	s := ls.loadCurrentSettings()
	c := underlay.Config{ShareID: s.ID, Interfaces: listLANInterfaces(s), VIPs: ls.withGatewayAddr(s.Plan().VIPs), AlwaysFloods: s.Mode == settings.ModeFlood}
	c.IsLocalOnOwnerOnly = s.OwnerNetwork != nil
	c.UsesIPVS = s.UsesIPVS
	c.OnUnsupported = func(err error) {
		ls.log.Warn("this kernel cannot have saru's rules for bridges and bonds; avoid NAT under br_netfilter, balance-alb and balance-tlb", "err", err)
	}
	if s.Mode.UsesSharedMAC() {
		c.FloodedMACs = append(c.FloodedMACs, s.SharedMAC)
	}
	if inside := s.RealServerSide; inside != nil {
		c.FloodedMACs = append(c.FloodedMACs, inside.SharedMAC)
	}
	ls.underlay, err = underlay.Open(c)
	return err
}

// listLANInterfaces returns the clients' interfaces, and under LVS-NAT also the real servers'.
func listLANInterfaces(s *settings.Share) []string {
	if inside := s.RealServerSide; inside != nil && !slices.Contains(s.Interfaces(), inside.Interface) {
		return slices.Concat(s.Interfaces(), []string{inside.Interface})
	}
	return s.Interfaces()
}

// withGatewayAddr returns vips, and under LVS-NAT also the real servers' gateway.
func (ls *lanShare) withGatewayAddr(vips []netip.Prefix) []netip.Prefix {
	if inside := ls.startSettings.RealServerSide; inside != nil {
		return slices.Concat(vips, partition.Hosts(inside.GatewayAddr))
	}
	return vips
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
