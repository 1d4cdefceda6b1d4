package read

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"saru/internal/base/printable"
	"saru/internal/checkd/loader/keepalived"
	"saru/internal/command/configdir"
	"saru/internal/command/setup/machine"
	"saru/internal/command/setup/spec"
	"saru/internal/config"
)

// This file reads the other directors' copies of keepalived.conf, and finds this director's groups in them.

// splitForPartners returns the machines for this director's file and, after it, for the partners'.
// Programs and users that this director's file names are taken to be the same everywhere. Any others
// that this machine lacks are taken to exist there, and the import looks at them.
func splitForPartners(m *machine.Machine) (here, elsewhere machine.Machine) {
	isCommonProgram, isCommonUser := map[string]bool{}, map[string]bool{keepalived.DefaultScriptUser: true}
	here, elsewhere = *m, *m
	here.FindProgram = func(name string) machine.Program {
		isCommonProgram[name] = true
		return m.FindProgram(name)
	}
	here.RequireUser = func(name string) error {
		isCommonUser[name] = true
		return m.RequireUser(name)
	}
	elsewhere.FindProgram = func(name string) machine.Program {
		if p := m.FindProgram(name); isCommonProgram[name] || p.IsExecutable || p.Text != "" {
			return p
		}
		return machine.Program{Path: name, IsExecutable: true}
	}
	elsewhere.RequireUser = func(name string) error {
		if isCommonUser[name] {
			return m.RequireUser(name)
		}
		return nil
	}
	elsewhere.HasInterface = func(string) bool { return true }
	return here, elsewhere
}

// readPartner reads a partner's file, and adds its groups to this director's.
func readPartner(ctx context.Context, src *spec.Source, m machine.Machine, findHere programFinder, p *spec.Partner, ownFile string) error {
	files := &partnerFiles{Files: m.Files, Partner: p, ownFile: ownFile}
	m.Files = files
	m.FindProgram = files.preferCopies(m.FindProgram, findHere)
	m.KeepalivedID = machine.ShortHostName(p.Host)
	theirs := &spec.Source{Partners: src.Partners}
	p.Config = theirs
	err := readFile(ctx, theirs, &m, p.File)
	if err := cmp.Or(files.err, err, theirs.Err(), files.checkBorrowedFiles()); err != nil {
		return err
	}
	if !matchGroups(src, p, ownFile) {
		return config.Invalidf("--from: no instance or sync group of %s has an address of %s; name the partner's file, or convert without it and use --peers", p.File, ownFile)
	}
	src.SilenceTolerances = append(src.SilenceTolerances, theirs.SilenceTolerances...)
	return nil
}

// matchGroups gives each group its counterpart in a partner's file, and names what only one file
// has. It reports whether any group has a counterpart.
func matchGroups(src *spec.Source, p *spec.Partner, ownFile string) bool {
	groupByID := map[string]*spec.Group{}
	groupByAddr := map[netip.Addr]*spec.Group{}
	for _, g := range slices.Backward(p.Config.Groups) {
		groupByID[identify(g)] = g
		groupByID[identify(g)+g.Name] = g
		for _, v := range g.Addrs {
			groupByAddr[v.Addr] = g
		}
	}
	isMatched := map[*spec.Group]bool{}
	for _, g := range src.Groups {
		match := cmp.Or(groupByID[identify(g)+g.Name], groupByID[identify(g)])
		for _, v := range g.Addrs {
			match = cmp.Or(match, groupByAddr[v.Addr])
		}
		switch {
		case match == nil:
			src.Remarkf(g.At, "the file of %s lacks %s, which can now move there too", p.Host, g.Name)
			g.OwnRank = spec.RankFirst
		case isMatched[match]:
			// The scripts of one counterpart must not run for two shares.
			src.Remarkf(g.At, "%s has %s in another group, so it gets this director's settings for it, and the order is guessed", p.Host, g.Name)
			match = nil
		default:
			isMatched[match] = true
			compareGroups(src, g, match, p)
		}
		g.Counterparts = append(g.Counterparts, match)
	}
	noteWhatPartnerLoses(src, p, isMatched, ownFile)
	return len(isMatched) > 0
}

func compareGroups(src *spec.Source, own, theirs *spec.Group, p *spec.Partner) {
	if identify(own) != identify(theirs) {
		src.Remarkf(theirs.At, "%s of %s has other addresses than this director's, which now count for all", theirs.Name, p.Host)
	}
	for _, in := range own.Instances {
		i := slices.IndexFunc(theirs.Instances, in.IsCounterpart)
		if i < 0 {
			continue
		}
		other := theirs.Instances[i]
		if keyword := in.FindMismatch(other); keyword != "" {
			src.Remarkf(other.At, "%s differs on %s, so both directors were MASTER of %s; now only one is", keyword, p.Host, own.Name)
		} else if !in.SendsTo(other) || !other.SendsTo(in) {
			src.Remarkf(other.At, "the unicast addresses of %s do not fit this director's, so keepalived may have had two owners of %s, or no standby; now they form a pair", p.Host, own.Name)
		}
	}
}

// noteWhatPartnerLoses adds tasks for the parts of a partner's file that no share has.
func noteWhatPartnerLoses(src *spec.Source, p *spec.Partner, isMatched map[*spec.Group]bool, ownFile string) {
	isTaken := map[netip.Addr]bool{}
	for _, v := range src.VirtualAddrs {
		isTaken[v.Addr] = true
	}
	for _, g := range p.Config.Groups {
		lost := slices.DeleteFunc(slices.Clone(g.Addrs), func(v spec.VirtualAddr) bool { return isTaken[v.Addr] })
		if !isMatched[g] && len(lost) == len(g.Addrs) {
			src.Taskf(g.At, "%s is not taken, because %s lacks it; add it to a copy of that file, and convert the copy with --force", g.Name, ownFile)
			continue
		}
		for _, v := range lost {
			src.Taskf(v.At, "%v, which only %s has, is not taken; if you need it, add it to share.addresses in %s", v.Addr, p.Host, configdir.SaruFile)
		}
		if !isMatched[g] && len(g.Scripts)+len(g.Trackers)+len(g.Routes)+len(g.Rules) > 0 {
			src.Taskf(g.At, "the scripts, trackers and routes of %s are not taken, because %s has its addresses in another group; "+
				"group the instances alike in a copy of this file, and convert again with --force", g.Name, ownFile)
		}
	}
}

// identify returns what a group has in common with its counterparts, whose names may differ.
func identify(g *spec.Group) string {
	return fmt.Sprint(slices.Sorted(slices.Values(printable.Strings(g.Addrs))))
}

// A partnerFiles reads a partner's includes from the copy of its folder. Without such a copy it
// borrows this director's files.
type partnerFiles struct {
	keepalived.Files
	*spec.Partner
	ownFile string
	// borrowed has the names and patterns for which this director's files stood in.
	borrowed []string
	// err says why the copy cannot be read as the partner's keepalived read it.
	err error
}

var ConfigIDPattern = regexp.MustCompile(`(?m)^\s*@|\$\{?_INSTANCE`)

func (f *partnerFiles) ReadFile(name string) ([]byte, error) {
	if name != f.File {
		name = f.locate(name)
	}
	text, err := f.Files.ReadFile(name)
	if f.Host == f.Addr.String() && ConfigIDPattern.Match(text) {
		f.err = config.Invalidf("--from: %s depends on its director's host name; write that name in place of %s", name, f.Host)
	}
	return text, err
}

func (f *partnerFiles) Glob(pattern string) ([]string, error) {
	return f.Files.Glob(f.locate(pattern))
}

func (f *partnerFiles) isCopyOfFolder() bool {
	return f.File != f.ownFile && filepath.Base(f.File) == filepath.Base(f.ownFile)
}

type programFinder = func(name string) machine.Program

// preferCopies makes find look into the copy of the partner's folder first, because its script may
// differ from this director's at the same path. Scripts of other folders lie at the copy's top.
func (f *partnerFiles) preferCopies(find, findHere programFinder) programFinder {
	if !f.isCopyOfFolder() {
		return find
	}
	// Abs fails only without a working folder, in which case the reading fails too.
	dir, _ := filepath.Abs(filepath.Dir(f.File))
	return func(name string) machine.Program {
		p := find(name)
		rest, isInside := strings.CutPrefix(name, filepath.Dir(machine.KeepalivedPath)+"/")
		if !isInside {
			rest = filepath.Base(name)
		}
		if copied := findHere(filepath.Join(dir, rest)); filepath.IsAbs(name) && !p.IsBinary && copied.Text != "" {
			p.Text = copied.Text
			p.IsExecutable = copied.IsExecutable
		}
		return p
	}
}

// locate returns the place on this machine of a file that the partner includes.
func (f *partnerFiles) locate(name string) string {
	// One file with conditions on the host name may serve all directors.
	if f.File == f.ownFile {
		return name
	}
	// Abs fails only without a working folder, in which case the reading fails too.
	dir, _ := filepath.Abs(filepath.Dir(f.File))
	ownDir, _ := filepath.Abs(filepath.Dir(f.ownFile))
	path, _ := filepath.Abs(name)
	if f.isCopyOfFolder() {
		for _, folder := range []string{dir, ownDir, filepath.Dir(machine.KeepalivedPath)} {
			if rest, isInside := strings.CutPrefix(path, folder+"/"); isInside {
				return filepath.Join(dir, rest)
			}
		}
	}
	f.borrowed = append(f.borrowed, name)
	if rest, isInside := strings.CutPrefix(path, dir+"/"); isInside && !strings.HasPrefix(path, ownDir+"/") {
		return filepath.Join(ownDir, rest)
	}
	return name
}

// checkBorrowedFiles names the includes that were not seen. It refuses them if they have the
// instances, because those differ between any two directors.
func (f *partnerFiles) checkBorrowedFiles() error {
	if len(f.borrowed) == 0 {
		return nil
	}
	const remedy = "run 'scp -r %[1]s:/etc/keepalived %[1]s', and use --from %[1]s=%[1]s/keepalived.conf"
	slices.Sort(f.borrowed)
	isBorrowed := func(g *spec.Group) bool {
		_, found := slices.BinarySearch(f.borrowed, g.Leader.At.File)
		return found
	}
	if len(f.Config.Groups) == 0 || slices.ContainsFunc(f.Config.Groups, isBorrowed) {
		return config.Invalidf("--from: the instances of %[1]s are in included files, of which there is no copy; "+remedy+"; an include of another folder must be corrected in the copy", f.Host)
	}
	var names []string
	for _, name := range f.borrowed {
		names = append(names, filepath.Base(name))
	}
	f.Config.Remarkf(spec.InFile(f.File), "its includes (%[2]s) are taken to equal this director's; if they differ, "+remedy+" --force", f.Host, printable.JoinAbbreviated(slices.Compact(names)))
	return nil
}
