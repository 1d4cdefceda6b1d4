package setup

import (
	"slices"

	"saru/internal/config"
	"saru/internal/saru/settings"
)

// checkFastPathFlag refuses a --fast_path that no share would get.
func (cs *clusterSpec) checkFastPathFlag() error {
	switch {
	case cs.FastPath == "" || cs.FastPath == settings.FastPathOff:
		return nil
	case cs.FastPath != settings.FastPathTC && cs.FastPath != settings.FastPathXDP:
		return config.Invalidf("--fast_path %q: no such value; use tc, xdp or off", cs.FastPath)
	case !slices.ContainsFunc(cs.shares, cs.suitsFastPath):
		return config.Invalidf("--fast_path: it serves only real servers that IPVS reaches by direct routing or IPIP; leave the flag out")
	}
	return nil
}

func (cs *clusterSpec) suitsFastPath(s *shareSpec) bool {
	return cs.Target != targetLocal && len(s.addrs) > 0 && !s.lacksServices && s.natInside == nil && !cs.HasFullNAT
}

func (cs *clusterSpec) renderFastPath(t *tomlWriter, s *shareSpec) {
	if cs.FastPath == "" || cs.FastPath == settings.FastPathOff || !cs.suitsFastPath(s) {
		return
	}
	t.WriteString("# Established flows bypass IPVS. The firewall sees about one packet of a flow each second.\n")
	t.writeKey("fast_path", cs.FastPath)
}
