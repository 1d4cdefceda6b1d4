package setup

import (
	"net/netip"
	"slices"

	"saru/internal/config"
)

// choosePreferredDirectors sets share.prefer, from --prefer or from the old configuration.
func (p *clusterSpec) choosePreferredDirectors() error {
	if p.isRouted() {
		p.shares[0].preferred = p.PreferredDirectors
		return nil
	}
	if !p.isSingle() {
		if len(p.PreferredDirectors) > 0 {
			return config.Invalidf("--prefer: all directors serve in this mode; leave the flag out, or add --mode single")
		}
		return nil
	}
	// The list names only those that come first, so that both files of a pair give the same list.
	var own, others []string
	for _, a := range p.directors {
		if p.isOwnAddr(a) {
			own = append(own, a.String())
		} else {
			others = append(others, a.String())
		}
	}
	for _, s := range p.shares {
		if remark := s.preferenceRemark; remark.text != "" && len(p.PreferredDirectors) == 0 && len(others) > 0 {
			p.Remarkf(remark.at, "%s", remark.text)
		}
		if s.ownRank != rankUnknown && len(p.PreferredDirectors) == 0 && len(others) > 1 {
			p.addRemarkf(saruFileName, "one director's file does not show the order of the others; if it matters, name all in order with --prefer")
		}
		switch {
		case len(p.PreferredDirectors) > 0:
			s.preferred = p.PreferredDirectors
		case len(others) == 0:
		case s.ownRank == rankFirst:
			s.preferred = own
		case s.ownRank == rankLast:
			s.preferred = others
		case len(p.groups) == 0:
			p.addRemarkf(saruFileName, "no director has priority; set share.prefer if one should")
		}
	}
	return nil
}

func (p *clusterSpec) isOwnAddr(a netip.Addr) bool {
	return slices.ContainsFunc(p.ownAddrs, func(own interfaceAddr) bool { return own.Addr() == a })
}
