package setup

import (
	"os"
	"path/filepath"
	"slices"

	"saru/internal/kernel/claimfilter"
	"saru/internal/saru/preflight"
	"saru/internal/saru/settings"
)

// This file plans for the traffic that is no client's: what the directors route, and their own calls.

// warnOfGatewayLimits is for a run that ends without the warnings of 'saru check'.
func (c *Command) warnOfGatewayLimits(cfg *settings.Config) {
	if text := preflight.DescribeGatewayLimits(cfg.Shares); text != "" {
		c.printLabelled("WARNING", text)
	}
}

// planCallsOfLocalServers lets the programs of a standby reach the owner's server. A director that
// has the address on lo reaches only its own server, even if that is down.
func (cs *clusterSpec) planCallsOfLocalServers(m *Machine, dir string) {
	if cs.Target != targetLocal || cs.isLocalOnOwner() || cs.isRouted() {
		return
	}
	const limit = "a director's calls of a virtual IP reach only its own server, even if that is down; "
	switch {
	case !cs.isSingle():
		cs.addRemarkf(saruFileName, limit+"if they must fail over, as a kubelet's, use --mode single")
	case hasStandbysWithAddrs(m, dir):
		// A running standby's server may rely on the address.
		cs.addRemarkf(saruFileName, limit+`if they must fail over, set share.local = "owner"`)
	case !m.canFilterARP():
		cs.addRemarkf(saruFileName, limit+`share.local = "owner" would need a kernel with CONFIG_NF_TABLES_ARP`)
	default:
		cs.keepsAddrsOffStandbys = true
	}
}

// hasStandbysWithAddrs reports whether the folder's saru.toml is in mode single with the addresses on all directors.
func hasStandbysWithAddrs(m *Machine, dir string) bool {
	// Files.Write reports a file that cannot be read.
	text, _ := m.Files.ReadFile(filepath.Join(dir, saruFileName))
	return slices.ContainsFunc(peekConversion(text).shares, func(s settings.ShareSection) bool {
		return s.Mode == settings.ModeSingle.String() && s.LocalOn != settings.LocalOnOwner
	})
}

// canFilterARP assumes the best for a user other than root, who cannot find out.
func canFilterARP() bool { return os.Geteuid() != 0 || claimfilter.Probe(true) == nil }
