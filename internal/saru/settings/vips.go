package settings

import (
	"net/netip"
	"slices"

	"saru/internal/base/prefix"
	"saru/internal/base/printable"
	"saru/internal/config"
	"saru/partition/lan"
)

// MaxVIPs is how many virtual addresses and networks a share can have.
const MaxVIPs = 1024

// parseVIPs parses virtual addresses and networks, and refuses overlaps. A link-local IPv6 address
// works only on an interface, so it needs areOnInterfaces.
func parseVIPs(key string, texts []string, areOnInterfaces bool) ([]netip.Prefix, error) {
	if err := checkVIPCount(key, texts); err != nil {
		return nil, err
	}
	var vips []netip.Prefix
	for _, t := range texts {
		v, err := parseVIP(key, t)
		if IsLinkLocalVIP(v) {
			if err = nil; !areOnInterfaces {
				err = config.Invalidf("%s = %q: a link-local address cannot be on lo; %s", key, t, adviceToSetLocalOnOwner)
			}
		}
		if err != nil {
			return nil, err
		}
		for _, w := range vips {
			switch {
			case w == v:
				return nil, config.Invalidf("%s names %v twice; remove one", key, VIPText(v))
			case w.Overlaps(v):
				return nil, config.Invalidf("%s: %v and %v overlap; name each address once", key, VIPText(w), VIPText(v))
			}
		}
		vips = append(vips, v)
	}
	return vips, nil
}

func checkVIPCount(key string, texts []string) error {
	if len(texts) > MaxVIPs {
		return config.Invalidf("%s has %d addresses; use at most %d, or several shares", key, len(texts), MaxVIPs)
	}
	return nil
}

// IsLinkLocalVIP reports whether v is a single link-local IPv6 address, such as a router's fe80::1.
func IsLinkLocalVIP(v netip.Prefix) bool {
	return v.IsSingleIP() && v.Addr().Is6() && !v.Addr().Is4In6() && v.Addr().IsLinkLocalUnicast()
}

func parseVIP(key, text string) (netip.Prefix, error) {
	v, err := netip.ParsePrefix(text)
	if a, aerr := netip.ParseAddr(text); aerr == nil {
		v, err = netip.PrefixFrom(a, a.BitLen()), nil
	}
	a := v.Addr()
	isReserved := a.IsMulticast() || a.IsUnspecified() || a.IsLoopback() || a.IsLinkLocalUnicast()
	switch {
	case err != nil || a.Zone() != "" || a.Is4In6() || isReserved:
		return v, config.Invalidf("%s = %q: not an address that clients can use, such as \"10.9.0.100\" or \"2001:db8::100\", or a network", key, text)
	case v != v.Masked() && key == "share.addresses":
		return v, config.Invalidf("%s = %q: use the network %v, or the address %v; to put it on the interface as VRRP does, set share.mode = \"single\" and share.local = \"owner\"",
			key, text, v.Masked(), a)
	case v != v.Masked():
		return v, config.Invalidf("%s = %q: use the network %v, or the address %v", key, text, v.Masked(), a)
	case v.Bits() < 8:
		return v, config.Invalidf("%s = %q: too large; use a network of at least 8 bits", key, text)
	}
	return v, nil
}

// checkNoOwnAddressInVIPNetworks refuses a virtual network that contains an address of this
// machine. The whole network would become local, and the neighbours in it unreachable.
func checkNoOwnAddressInVIPNetworks(key string, vips []netip.Prefix) error {
	if !slices.ContainsFunc(vips, func(v netip.Prefix) bool { return !v.IsSingleIP() }) {
		return nil
	}
	// A routed share has put its networks on these, in this run or an earlier one.
	all, err := lan.HostAddrsExceptOn(RouteInterfaces...)
	if err != nil {
		return err
	}
	routed := listAddrsOnRouteInterfaces()
	for _, a := range all {
		for _, v := range vips {
			if !v.IsSingleIP() && v.Contains(a) && !routed[a] {
				return config.Invalidf("%s = %q: this machine's own address %v is in the network; use one that holds virtual IPs only", key, v, a)
			}
		}
	}
	return nil
}

// checkNoDirectorAddress refuses a virtual address that is a director's own. saru would
// announce it at the shared MAC, and that director would become unreachable.
func (s *Share) checkNoDirectorAddress() error {
	own := map[string][]netip.AddrPort{"cluster.bind": {s.BindAddr}, "cluster.join": s.JoinAddrs}
	for _, key := range []string{"cluster.bind", "cluster.join"} {
		for _, at := range own[key] {
			if i := slices.IndexFunc(s.VIPs, func(v netip.Prefix) bool { return v.Contains(at.Addr()) }); i >= 0 {
				return config.Invalidf("share.addresses: %s has %v, which is a director's own address by %s; give clients another one, and each director its own", VIPText(s.VIPs[i]), at.Addr(), key)
			}
		}
	}
	return nil
}

// VIPText formats a virtual address without a prefix length, or a network with one.
func VIPText(v netip.Prefix) string { return prefix.Format(v) }

// VIPTexts applies VIPText to each address.
func VIPTexts(vips []netip.Prefix) []string {
	texts := make([]string, 0, len(vips))
	for _, v := range vips {
		texts = append(texts, VIPText(v))
	}
	return texts
}

// JoinVIPs formats addresses as one comma-separated list for people. A long list is abbreviated.
func JoinVIPs(vips []netip.Prefix) string {
	return printable.JoinAbbreviated(VIPTexts(vips))
}
