package setup

import (
	"bytes"
	"net/netip"
	"slices"

	checks "saru/internal/checkd/settings"
)

// This file writes what the other directors have of their own into the one saru.toml.

const overrideNotifyHeader = "[share.override.notify]"

// planPartnersShares gives each share its form on each partner.
func (cs *clusterSpec) planPartnersShares() {
	for n, p := range cs.partners {
		shares := cs.buildSharesOfPartner(n)
		if !slices.EqualFunc(shares, cs.shares, (*shareSpec).hasSameAddrs) {
			cs.addTaskf(inFile(p.file), "its addresses form other shares, so %v gets this director's interfaces, routes, trackers and scripts; "+
				"write those that differ into %s, as trackers.md shows", p.addr, saruFileName)
			shares = cs.shares
		}
		for i, s := range cs.shares {
			for j, v := range shares[i].addrs {
				// No file has the address that --gateway adds, so its interface has this director's name.
				if !cs.isVirtualAddr(v.Addr) && v.device == s.device {
					shares[i].addrs[j].device = shares[i].device
				}
			}
			s.onPartners = append(s.onPartners, shares[i])
		}
	}
}

// buildSharesOfPartner returns nil if the partner's groups give no shares.
func (cs *clusterSpec) buildSharesOfPartner(n int) []*shareSpec {
	view := *cs
	view.importedConfig = new(*cs.importedConfig)
	// The remarks would repeat this director's.
	view.Report = checks.Report{}
	view.groups = nil
	view.virtualAddrs = nil
	view.shares = nil
	for _, g := range cs.groups {
		view.addGroup(g.withPartsOf(g.counterparts[n]))
	}
	if view.buildShares(nil) != nil {
		return nil
	}
	return view.shares
}

func (s *shareSpec) hasSameAddrs(other *shareSpec) bool {
	list := func(s *shareSpec) (all []netip.Addr) {
		for _, v := range s.distinctAddrs() {
			all = append(all, v.Addr)
		}
		slices.SortFunc(all, netip.Addr.Compare)
		return all
	}
	return slices.Equal(list(s), list(other))
}

// placeAddedAddrs gives an interface to the addresses that only --address has, so that withPartsOf
// can find each partner's name for it.
func (cs *clusterSpec) placeAddedAddrs() {
	for _, g := range cs.groups {
		for i, v := range g.addrs {
			if len(g.counterparts) > 0 && v.at == addressFlagLocation {
				// buildShares reports an address without an interface.
				g.addrs[i].device, _ = cs.findDevice(v, nil)
			}
		}
	}
}

// withPartsOf returns a copy of g with all that a counterpart may have of its own.
func (g *failoverGroup) withPartsOf(other *failoverGroup) *failoverGroup {
	if other == nil {
		return g
	}
	next := *other
	next.ownerChoice = g.ownerChoice
	if g.priorities != nil {
		// With priorities each director decides for itself whether it takes over.
		next.noFailback = other.noFailback
		next.failbackDelay = other.failbackDelay
	}
	// The addresses keep their order, and what flags and services have added.
	next.addrs = slices.Clone(g.addrs)
	placesOf := map[netip.Addr][]virtualAddr{}
	for _, v := range other.addrs {
		placesOf[v.Addr] = append(placesOf[v.Addr], v)
	}
	theirNames := map[string]string{g.device: other.device}
	isOnlyForVRRP := !other.hasAddrOn(other.device)
	for _, v := range g.addrs {
		if places := placesOf[v.Addr]; len(places) > 0 && (v.device != g.device || isOnlyForVRRP) && !v.IsLinkLocalUnicast() {
			theirNames[v.device] = places[0].device
		}
	}
	for i, v := range g.addrs {
		places := placesOf[v.Addr]
		if len(places) > 0 {
			next.addrs[i].device = places[0].device
			next.addrs[i].prefixLen = places[0].prefixLen
			next.addrs[i].options = places[0].options
		} else if name, isKnown := theirNames[v.device]; isKnown {
			next.addrs[i].device = name
		}
		// A link-local address may be on several interfaces.
		if len(places) > 1 {
			placesOf[v.Addr] = places[1:]
		}
	}
	return &next
}

// listForms returns the share as this director has it, and then as each partner has it.
func (s *shareSpec) listForms() []*shareSpec { return append([]*shareSpec{s}, s.onPartners...) }

// listDirectorsOfForms returns the addresses of the directors, in the order of listForms.
func (cs *clusterSpec) listDirectorsOfForms() []string {
	all := []string{""}
	if i := slices.IndexFunc(cs.directors, cs.isOwnAddr); i >= 0 {
		all[0] = cs.directors[i].String()
	}
	for _, p := range cs.partners {
		all = append(all, p.addr.String())
	}
	return all
}

// renderOverrides writes a section for each form of a share that differs from this director's.
func (cs *clusterSpec) renderOverrides(t *tomlWriter, s *shareSpec) {
	var bodies []string
	directorsOf := map[string][]string{}
	for i, theirs := range s.onPartners {
		if body := cs.renderDifferences(s, theirs); body != "" {
			bodies = appendUnique(bodies, body)
			directorsOf[body] = append(directorsOf[body], cs.partners[i].addr.String())
		}
	}
	for _, body := range bodies {
		t.writeSectionHeader("[[share.override]]")
		t.writeKey("directors", directorsOf[body])
		t.WriteString(body)
	}
}

func (cs *clusterSpec) renderDifferences(own, theirs *shareSpec) string {
	var t tomlWriter
	if theirs.device != own.device && !cs.isRouted() {
		t.writeKey("interface", theirs.device)
	}
	writeIfDifferent := func(key string, own, theirs []string) {
		if !slices.Equal(own, theirs) {
			t.writeList(key, theirs)
		}
	}
	if cs.isLocalOnOwner() {
		writeIfDifferent("addresses", own.formatOwnerAddrs(), theirs.formatOwnerAddrs())
		writeIfDifferent("routes", listTexts(own.routes), listTexts(theirs.routes))
		writeIfDifferent("rules", listTexts(own.rules), listTexts(theirs.rules))
	}
	if theirs.noFailback != own.noFailback {
		t.writeKey("failback", !theirs.noFailback)
	}
	if theirs.failbackDelay != own.failbackDelay {
		t.writeKey("failback_delay", theirs.failbackDelay.String())
	}
	var ownNotify, theirNotify tomlWriter
	cs.renderNotifySection(&ownNotify, own, overrideNotifyHeader)
	cs.renderNotifySection(&theirNotify, theirs, overrideNotifyHeader)
	switch {
	case bytes.Equal(ownNotify.Bytes(), theirNotify.Bytes()):
	case theirNotify.Len() == 0:
		t.writeSectionHeader(overrideNotifyHeader)
		t.WriteString("# These directors notify nobody.\n")
	default:
		t.Write(theirNotify.Bytes())
	}
	return t.String()
}
