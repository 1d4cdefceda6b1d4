package settings

import (
	"net/netip"
	"slices"

	"saru/internal/config"
	"saru/partition/nft"
)

// validateFullNAT validates share.full_nat.
func (f *File) validateFullNAT(s *Share) error {
	switch {
	case !f.Share.FullNAT:
		return nil
	case s.Mode != ModeSingle:
		return config.Invalidf("share.full_nat: in mode %s a reply could reach another director; set share.mode = %q, or remove the key", s.Mode, ModeSingle)
	case !s.HasAddresses():
		return nil
	case !s.UsesIPVS:
		return config.Invalidf("share.full_nat: it translates the connections of IPVS, and share.target is %q; remove the key", f.Share.TrafficTarget)
	case s.Backend != BackendNftables && s.Backend != BackendAuto, s.UsesXDP, s.HasFastPath():
		return config.Invalidf("share.full_nat: only nftables can filter beside it; remove share.backend, share.xdp and share.fast_path")
	}
	// Only this backend admits no replies while a firewall's reload has removed their translation.
	s.Backend = BackendNftables
	s.HasFullNAT = true
	sources := s.ListNATSources()
	for _, v := range s.VIPs {
		hasSource := slices.ContainsFunc(sources, func(n nft.NATSource) bool { return n.Addr.Is4() == v.Addr().Is4() })
		if !hasSource && !v.IsSingleIP() {
			return config.Invalidf("share.full_nat: the clients of the network %v need a source; add a single address of its family to share.addresses", v)
		}
	}
	return nil
}

// ForwardsReplies reports whether the settings show that real servers' replies pass the forward hook.
func (s *Share) ForwardsReplies() bool { return s.RealServerSide != nil || s.HasFullNAT }

// ListNATSources returns the sources of full NAT: on each interface, the first address of each family.
func (s *Share) ListNATSources() (all []nft.NATSource) {
	if !s.HasFullNAT {
		return nil
	}
	for _, device := range s.AllInterfaces() {
		vips := s.VIPsOn(device)
		for _, is4 := range []bool{true, false} {
			fits := func(v netip.Prefix) bool {
				return v.IsSingleIP() && v.Addr().IsGlobalUnicast() && v.Addr().Is4() == is4
			}
			if i := slices.IndexFunc(vips, fits); i >= 0 {
				all = append(all, nft.NATSource{Interface: device, Addr: vips[i].Addr()})
			}
		}
	}
	return all
}
