package setup

import (
	"net/netip"
	"slices"

	"saru/internal/config"
)

// choosePreferredDirectors sets share.prefer, from --prefer or from the old configuration.
func (cs *clusterSpec) choosePreferredDirectors() error {
	if cs.isRouted() {
		cs.shares[0].preferred = cs.PreferredDirectors
		return nil
	}
	if !cs.isSingle() {
		if len(cs.PreferredDirectors) > 0 {
			return config.Invalidf("--prefer: all directors serve in this mode; leave the flag out, or add --mode single")
		}
		return nil
	}
	// The list names only those that come first, so that both files of a pair give the same list.
	var own, others []string
	for _, a := range cs.directors {
		if cs.isOwnAddr(a) {
			own = append(own, a.String())
		} else {
			others = append(others, a.String())
		}
	}
	for _, s := range cs.shares {
		if remark := s.preferenceRemark; remark.text != "" && len(cs.PreferredDirectors) == 0 && len(others) > 0 {
			cs.Remarkf(remark.at, "%s", remark.text)
		}
		if s.ownRank != rankUnknown && len(cs.PreferredDirectors) == 0 && len(others) > 1 {
			cs.addRemarkf(saruFileName, "one director's file does not show the order of the others; if it matters, name all in order with --prefer")
		}
		switch {
		case len(cs.PreferredDirectors) > 0:
			s.preferred = cs.PreferredDirectors
		case len(others) == 0:
		case s.ownRank == rankFirst:
			s.preferred = own
		case s.ownRank == rankLast:
			s.preferred = others
		case len(cs.groups) == 0:
			cs.addRemarkf(saruFileName, "no director has priority; set share.prefer if one should")
		}
	}
	return nil
}

func (cs *clusterSpec) isOwnAddr(a netip.Addr) bool {
	return slices.ContainsFunc(cs.ownAddrs, func(own interfaceAddr) bool { return own.Addr() == a })
}
