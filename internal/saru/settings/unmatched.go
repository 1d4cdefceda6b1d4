package settings

import (
	"net/netip"

	"saru/internal/config"
)

// maxUnmatched is how many addresses and networks control.unmatched can name.
const maxUnmatched = 65536

// parseUnmatched parses control.unmatched.
func parseUnmatched(texts []string) (all []netip.Prefix, _ error) {
	if len(texts) > maxUnmatched {
		return nil, config.Invalidf("control.unmatched has %d addresses; use at most %d, or networks", len(texts), maxUnmatched)
	}
	for _, text := range texts {
		p, err := netip.ParsePrefix(text)
		if a, addrErr := netip.ParseAddr(text); addrErr == nil {
			p, err = netip.PrefixFrom(a, a.BitLen()), nil
		}
		switch {
		case err != nil || p.Addr().Is4In6():
			return nil, config.Invalidf(`control.unmatched = %q: use an address without a port, such as "10.9.0.1", or a network`, text)
		case p != p.Masked():
			return nil, config.Invalidf("control.unmatched = %q: use the network %v, or the address %v", text, p.Masked(), p.Addr())
		}
		all = append(all, p)
	}
	return all, nil
}

// JudgesUnmatched reports whether an address that has only a share or only a service counts in the
// verdict. No file of 0.2.0 or earlier has control.expect, and those had no control.unmatched to
// name a gateway in.
func (c *Config) JudgesUnmatched() bool { return len(c.File.Control.ExpectedDaemons) > 0 }

// ListIPVSAddrs returns the addresses of the shares whose clients go to IPVS, except those of the
// share with the given id.
func (c *Config) ListIPVSAddrs(exceptID int) (all []netip.Prefix) {
	for _, s := range c.Shares {
		if s.UsesIPVS && s.ID != exceptID {
			all = append(all, s.VIPs...)
		}
	}
	return all
}

// ListOtherKnownAddrs returns the addresses besides ListIPVSAddrs at which a service is no mistake.
// They include the other directors' own, since all directors have one checkd.toml.
func (c *Config) ListOtherKnownAddrs() (all []netip.Prefix) {
	add := func(a netip.Addr) { all = append(all, netip.PrefixFrom(a, a.BitLen())) }
	for _, s := range c.Shares {
		if !s.UsesIPVS {
			all = append(all, s.VIPs...)
		}
		if s.RealServerSide != nil {
			add(s.RealServerSide.GatewayAddr)
		}
	}
	for _, at := range c.Shares[0].JoinAddrs {
		add(at.Addr())
	}
	return append(all, c.Shares[0].UnmatchedAddrs...)
}
