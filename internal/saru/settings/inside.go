package settings

import (
	"bytes"
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	"saru/internal/config"
	"saru/partition"
)

// maxRealServerNetworks is how many networks of real servers a share can have.
const maxRealServerNetworks = 16

// validateRealServerSide validates [share.inside].
func (f *File) validateRealServerSide(s *Share) (err error) {
	in := f.Share.Inside
	if in == nil {
		return nil
	}
	out := &RealServerSide{Interface: in.Interface}
	switch {
	case s.OnlyElects():
		return config.Invalidf("share.inside: LVS-NAT needs a virtual IP; name share.addresses, or remove the section")
	case !s.HasShare():
		return config.Invalidf("share.inside: there is no share; name share.addresses, or remove the section")
	case !s.UsesIPVS:
		return config.Invalidf("share.inside: LVS-NAT needs share.target = \"ipvs\"; remove the section, or change the target")
	case s.HashedField&(partition.DstAddr|partition.DstPort) != 0:
		return config.Invalidf("share.sense = %q: a real server's reply does not show the virtual IP and port; with share.inside use \"src-port\", \"src-addr\" or both", f.Share.HashedField)
	}
	ifi, err := s.validateInterface("share.inside.interface", in.Interface)
	if err == nil {
		err = checkInterfaceUsable("share.inside.interface", ifi, !s.Mode.UsesOwnMAC())
	}
	if err != nil {
		return err
	}
	if out.SharedMAC, err = parseSharedMAC("share.inside.mac", cmp.Or(in.MAC, fmt.Sprintf("02:00:5e:00:02:%02x", s.ID)), ifi); err != nil {
		return err
	}
	if s.Mode.UsesOwnMAC() {
		out.OwnMAC = ifi.HardwareAddr
	}
	if bytes.Equal(out.SharedMAC, s.MAC) {
		return config.Invalidf("share.inside.mac = %q is share.mac, too; use another", out.SharedMAC)
	}
	gateway, err := parseVIP("share.inside.address", in.Address)
	if err != nil || !gateway.IsSingleIP() {
		return config.Invalidf("share.inside.address = %q: not the real servers' gateway, such as \"192.168.6.1\"", in.Address)
	}
	out.GatewayAddr = gateway.Addr()
	if len(in.Networks) == 0 || len(in.Networks) > maxRealServerNetworks {
		return config.Invalidf("share.inside.networks names %d networks; name the real servers', 1 to %d, such as \"192.168.6.0/24\"", len(in.Networks), maxRealServerNetworks)
	}
	for _, t := range in.Networks {
		n, err := parseVIP("share.inside.networks", t)
		if err != nil {
			return err
		}
		for _, v := range s.VIPs {
			if n.Overlaps(v) {
				return config.Invalidf("share.inside.networks = %q: the virtual IP %s is in it; real servers and virtual IPs must not share a network", t, VIPText(v))
			}
		}
		out.Networks = append(out.Networks, n)
	}
	if slices.ContainsFunc(s.VIPs, func(v netip.Prefix) bool { return v.Contains(out.GatewayAddr) }) {
		return config.Invalidf("share.inside.address = %q is a virtual IP of the share, too; use another", in.Address)
	}
	if !slices.ContainsFunc(s.VIPs, func(v netip.Prefix) bool { return v.IsSingleIP() && v.Addr().Is4() == out.GatewayAddr.Is4() }) {
		return config.Invalidf("share.inside.address = %q: share.addresses has no single address of its family", in.Address)
	}
	s.RealServerSide = out
	if _, err := partition.NewDivider(s.Plan()); err != nil {
		return config.Invalidf("share.inside: %v", err)
	}
	return nil
}
