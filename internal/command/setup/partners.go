package setup

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"saru/internal/base/printable"
	"saru/internal/config"
)

// This file reads the other directors' copies of keepalived.conf, and finds this director's groups in them.

// A partner is another director whose file --from names.
type partner struct {
	// host is the name or the address in the flag.
	host, file string
	addr       netip.Addr
	// config is the content of the file, once it is read.
	config *importedConfig
}

// importSources reads all files of --from.
func (r *Request) importSources(ctx context.Context, m *Machine) (*importedConfig, error) {
	partners, unread, err := r.sortSources(ctx, m)
	if err != nil {
		return nil, err
	}
	here, elsewhere := m.splitForPartners()
	sources := digestingFiles{m.Files, map[string]bool{}}
	here.Files = sources
	elsewhere.Files = sources
	for _, p := range partners {
		here.DirectorIDs = append(here.DirectorIDs, m.KeepalivedID, shortHostName(p.host))
	}
	elsewhere.DirectorIDs = here.DirectorIDs
	ic, err := here.importConfig(ctx, r.ConvertFrom, partners)
	if err != nil {
		return nil, err
	}
	ic.sourceDigests = sources.digests
	for _, file := range unread {
		ic.addTaskf(inFile(file), "%s is not read, and only %s is converted; leave the other --from out", file, r.ConvertFrom)
	}
	if len(partners) > 0 && !ic.hasVRRP() {
		// Their files are not read, so they have no remarks.
		ic.partners = nil
		return nil, config.Invalidf("--from: %s has no usable vrrp_instance, so the other directors' files add nothing; name them with --peers%s", r.ConvertFrom, ic.listTasks())
	}
	if len(partners) == 0 {
		return ic, nil
	}
	unicast := m.resolvePartners(ctx, ic.peers)
	for i := range partners {
		if err := ic.readPartner(ctx, elsewhere, m.findProgram, &partners[i], r.ConvertFrom); err != nil {
			return nil, err
		}
		if len(unicast) == 0 {
			ic.peers = append(ic.peers, partners[i].addr.String())
		}
	}
	if len(partners) == 1 && len(unicast) == 1 && len(r.Peers) == 0 {
		// The flag may have the address at which ssh reaches the partner.
		partners[0].addr = unicast[0].addr
	}
	return ic, nil
}

func (ic *importedConfig) hasVRRP() bool { return len(ic.groups) > 0 && ic.groups[0].leader != nil }

// splitForPartners returns the machines for this director's file and, after it, for the partners'.
// Programs and users that this director's file names are taken to be the same everywhere. Any others
// that this machine lacks are taken to exist there, and the import looks at them.
func (m *Machine) splitForPartners() (here, elsewhere Machine) {
	isCommonProgram, isCommonUser := map[string]bool{}, map[string]bool{defaultScriptUser: true}
	here, elsewhere = *m, *m
	here.findProgram = func(name string) programFile {
		isCommonProgram[name] = true
		return m.findProgram(name)
	}
	here.lookUpUser = func(name string) error {
		isCommonUser[name] = true
		return m.lookUpUser(name)
	}
	elsewhere.findProgram = func(name string) programFile {
		if p := m.findProgram(name); isCommonProgram[name] || p.isExecutable || p.text != "" {
			return p
		}
		return programFile{path: name, isExecutable: true}
	}
	elsewhere.lookUpUser = func(name string) error {
		if isCommonUser[name] {
			return m.lookUpUser(name)
		}
		return nil
	}
	elsewhere.hasInterface = func(string) bool { return true }
	return here, elsewhere
}

// readPartner reads a partner's file, and adds its groups to this director's.
func (ic *importedConfig) readPartner(ctx context.Context, m Machine, findHere programFinder, p *partner, ownFile string) error {
	files := &partnerFiles{Files: m.Files, partner: p, ownFile: ownFile}
	m.Files = files
	m.findProgram = files.preferCopies(m.findProgram, findHere)
	m.KeepalivedID = shortHostName(p.host)
	theirs := &importedConfig{partners: ic.partners}
	p.config = theirs
	err := theirs.readFile(ctx, &m, p.file)
	if err := cmp.Or(files.err, err, theirs.Err(), files.checkBorrowedFiles()); err != nil {
		return err
	}
	if !ic.matchGroups(p, ownFile) {
		return config.Invalidf("--from: no instance or sync group of %s has an address of %s; name the partner's file, or convert without it and use --peers", p.file, ownFile)
	}
	ic.silenceTolerances = append(ic.silenceTolerances, theirs.silenceTolerances...)
	return nil
}

// matchGroups gives each group its counterpart in a partner's file, and names what only one file
// has. It reports whether any group has a counterpart.
func (ic *importedConfig) matchGroups(p *partner, ownFile string) bool {
	groupByID := map[string]*failoverGroup{}
	groupByAddr := map[netip.Addr]*failoverGroup{}
	for _, g := range slices.Backward(p.config.groups) {
		groupByID[g.identify()] = g
		groupByID[g.identify()+g.name] = g
		for _, v := range g.addrs {
			groupByAddr[v.Addr] = g
		}
	}
	isMatched := map[*failoverGroup]bool{}
	for _, g := range ic.groups {
		match := cmp.Or(groupByID[g.identify()+g.name], groupByID[g.identify()])
		for _, v := range g.addrs {
			match = cmp.Or(match, groupByAddr[v.Addr])
		}
		switch {
		case match == nil:
			ic.Remarkf(g.at, "the file of %s lacks %s, which can now move there too", p.host, g.name)
			g.ownRank = rankFirst
		case isMatched[match]:
			// The scripts of one counterpart must not run for two shares.
			ic.Remarkf(g.at, "%s has %s in another group, so it gets this director's settings for it, and the order is guessed", p.host, g.name)
			match = nil
		default:
			isMatched[match] = true
			ic.compareGroups(g, match, p)
		}
		g.counterparts = append(g.counterparts, match)
	}
	ic.noteWhatPartnerLoses(p, isMatched, ownFile)
	return len(isMatched) > 0
}

func (ic *importedConfig) compareGroups(own, theirs *failoverGroup, p *partner) {
	if own.identify() != theirs.identify() {
		ic.Remarkf(theirs.at, "%s of %s has other addresses than this director's, which now count for all", theirs.name, p.host)
	}
	for _, in := range own.instances {
		i := slices.IndexFunc(theirs.instances, in.IsCounterpart)
		if i < 0 {
			continue
		}
		other := theirs.instances[i]
		if keyword := in.FindMismatch(other); keyword != "" {
			ic.Remarkf(other.At, "%s differs on %s, so both directors were MASTER of %s; now only one is", keyword, p.host, own.name)
		} else if !in.SendsTo(other) || !other.SendsTo(in) {
			ic.Remarkf(other.At, "the unicast addresses of %s do not fit this director's, so keepalived may have had two owners of %s, or no standby; now they form a pair", p.host, own.name)
		}
	}
}

// noteWhatPartnerLoses adds tasks for the parts of a partner's file that no share has.
func (ic *importedConfig) noteWhatPartnerLoses(p *partner, isMatched map[*failoverGroup]bool, ownFile string) {
	isTaken := map[netip.Addr]bool{}
	for _, v := range ic.virtualAddrs {
		isTaken[v.Addr] = true
	}
	for _, g := range p.config.groups {
		lost := slices.DeleteFunc(slices.Clone(g.addrs), func(v virtualAddr) bool { return isTaken[v.Addr] })
		if !isMatched[g] && len(lost) == len(g.addrs) {
			ic.addTaskf(g.at, "%s is not taken, because %s lacks it; add it to a copy of that file, and convert the copy with --force", g.name, ownFile)
			continue
		}
		for _, v := range lost {
			ic.addTaskf(v.at, "%v, which only %s has, is not taken; if you need it, add it to share.addresses in %s", v.Addr, p.host, saruFileName)
		}
		if !isMatched[g] && len(g.scripts)+len(g.trackers)+len(g.routes)+len(g.rules) > 0 {
			ic.addTaskf(g.at, "the scripts, trackers and routes of %s are not taken, because %s has its addresses in another group; "+
				"group the instances alike in a copy of this file, and convert again with --force", g.name, ownFile)
		}
	}
}

// nameFile returns what the remarks call a file. The path of a pipe would say nothing.
func (ic *importedConfig) nameFile(file string) string {
	for _, p := range ic.partners {
		if p.file == file && strings.HasPrefix(file, "/dev/") {
			return p.host + ":keepalived.conf"
		}
	}
	return file
}

// identify returns what a group has in common with its counterparts, whose names may differ.
func (g *failoverGroup) identify() string {
	return fmt.Sprint(slices.Sorted(slices.Values(printable.Strings(g.addrs))))
}

// listOnAllDirectors returns a group and its counterparts, or nil if a director's is not known.
func (g *failoverGroup) listOnAllDirectors() []*failoverGroup {
	if len(g.counterparts) == 0 || slices.Contains(g.counterparts, nil) {
		return nil
	}
	return append([]*failoverGroup{g}, g.counterparts...)
}

// requireAllPartners refuses files that are not just those of the other directors.
func (cs *clusterSpec) requireAllPartners() error {
	others := cs.listOtherDirectors()
	if len(cs.partners) == 0 || slices.EqualFunc(cs.partners, others, func(p partner, a netip.Addr) bool { return p.addr == a }) {
		return nil
	}
	return config.Invalidf("--from must name one file for each other director of --peers or unicast_peer; correct --peers, or use %s", cmp.Or(suggestFromFlags(others), "only this director's file"))
}

func (cs *clusterSpec) listOtherDirectors() []netip.Addr {
	return slices.DeleteFunc(slices.Clone(cs.directors), cs.isOwnAddr)
}

// listGroupsOfAllDirectors returns this director's groups, and then their counterparts.
func (ic *importedConfig) listGroupsOfAllDirectors() []*failoverGroup {
	all := slices.Clone(ic.groups)
	for _, g := range ic.groups {
		for _, other := range g.counterparts {
			all = append(all, g.withPartsOf(other))
		}
	}
	return all
}
