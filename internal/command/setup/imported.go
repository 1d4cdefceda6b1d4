package setup

import (
	"context"
	"fmt"
	"maps"
	"net/netip"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"saru/health"
	checks "saru/internal/checkd/settings"
	"saru/internal/config"
	"saru/internal/saru/settings"
)

const keepalivedConfigPath = "/etc/keepalived/keepalived.conf"

// A conversionResult has the parts of saru.toml that may differ between the files of a pair.
type conversionResult struct {
	peers    []string
	shares   []settings.ShareSection
	trackers []settings.TrackSection
}

// peekConversion returns no shares if the text is no valid TOML.
func peekConversion(text []byte) conversionResult {
	var f struct {
		Cluster struct{ Join []string }
		Share   []settings.ShareSection
		Track   []settings.TrackSection
	}
	if !config.Peek([]byte(strings.Replace(string(text), "\n[share]\n", "\n[[share]]\n", 1)), &f) {
		return conversionResult{}
	}
	return conversionResult{f.Cluster.Join, f.Share, f.Track}
}

// selectDirector returns what holds on one director.
func (c conversionResult) selectDirector(director netip.Addr) conversionResult {
	own := conversionResult{peers: c.peers}
	for _, s := range c.shares {
		own.shares = append(own.shares, s.ApplyOverrides(director))
	}
	own.trackers = slices.DeleteFunc(slices.Clone(c.trackers), func(t settings.TrackSection) bool { return !t.Directors.Includes(director) })
	return own
}

// compareWithOwnConfig converts this director's keepalived.conf, and returns remarks on what differs
// in the imported files, which may have been made without it. The remarks name only keys, because
// a command may hold a secret.
func (m *Machine) compareWithOwnConfig(ctx context.Context, imported Files, dir string, sent ...VRRPPriority) (remarks []checks.Remark) {
	imported = imported.WithInterfaceNames()
	theirs := peekConversion(imported[saruFileName])
	var own, others []netip.Addr
	for _, peer := range theirs.peers {
		host, _, _ := strings.Cut(peer, ":")
		if a, _ := netip.ParseAddr(host); m.hasAddr(a) {
			own = append(own, a)
		} else {
			others = append(others, a)
		}
	}
	if len(theirs.shares) == 0 || len(own) == 0 || len(others) == 0 || !m.hasFile(keepalivedConfigPath) {
		return nil
	}
	theirs = theirs.selectDirector(own[0])
	r := Request{ConvertFrom: keepalivedConfigPath, Peers: theirs.peers, Mode: theirs.shares[0].Mode}
	if r.Mode == "" {
		r.Mode = settings.DefaultFile().Share.Mode
	}
	if r.Mode != settings.ModeSingle.String() {
		// These modes have a gateway only in [share.inside].
		r.NATGateway = valueNone
	}
	for _, s := range theirs.shares {
		r.HasFullNAT = r.HasFullNAT || s.FullNAT
		if s.Inside != nil {
			r.NATGateway = s.Inside.Address
		}
	}
	if r.isRouted() {
		// Without an election the scripts would be comments.
		r.PreferredDirectors = theirs.shares[0].PreferredOwners
	}
	if imported[syncdFileName] != nil {
		r.Target = "ipvs"
	}
	var files Files
	cs, err := planCluster(ctx, m, r, nil, dir)
	if err == nil && r.NATGateway == "" && !r.HasFullNAT {
		r.NATGateway = theirs.guessGatewayFlag(cs)
		if r.NATGateway != "" {
			cs, err = planCluster(ctx, m, r, nil, dir)
		}
	}
	if err == nil {
		files, err = cs.render(dir)
	}
	if err != nil {
		return newNotes(keepalivedConfigPath + ": it cannot be converted as it is, so it was not compared; if it is in use, see that it names the same interfaces and commands as the imported files")
	}
	// A file with other addresses is not the source's partner.
	ours := peekConversion(files[saruFileName])
	if !slices.ContainsFunc(ours.shares, func(s settings.ShareSection) bool { return theirs.findShare(s) != nil }) {
		return nil
	}
	var keys []string
	ourValues, theirValues := ours.listValues(), theirs.listValues()
	for _, key := range slices.Sorted(maps.Keys(ourValues)) {
		if !slices.Equal(ourValues[key], theirValues[key]) {
			keys = append(keys, key)
		}
	}
	if files[checkdFileName] != nil && imported[checkdFileName] != nil && !slices.Equal(sortLines(files[checkdFileName]), sortLines(imported[checkdFileName])) {
		remarks = newNotes(keepalivedConfigPath + ": its virtual servers differ from those in checkd.toml; all directors use that file, and 'checkd import " + keepalivedConfigPath + "' shows this one's")
	}
	// The conversion has read only the other director's copies of the scripts.
	remarks = append(remarks, cs.scriptTasks...)
	if !cs.hasVRRP() {
		// A file with only virtual servers has no settings of a share, and --from would refuse it.
		return remarks
	}
	if cs.isSingle() && len(others) == 1 {
		keys = append(keys, theirs.findWrongGuesses(cs, sent)...)
	}
	if len(keys) > 0 {
		flags := suggestFromFlags(append(others[1:], own[0]))
		// The conversion has just read the file. One with conditions needs the host name.
		if text, _ := m.Files.ReadFile(keepalivedConfigPath); configIDPattern.Match(text) {
			flags = strings.Replace(flags, " "+own[0].String()+"=", " "+m.KeepalivedID+"=", 1)
		}
		fetch := ""
		if slices.Contains(keys, "[[track]]") || slices.Contains(keys, "share.notify") {
			fetch, flags = cs.suggestCopyOfScripts(own[0], flags)
		}
		remarks = append(remarks, newTaskf(keepalivedConfigPath, "this director's own file differs from the imported ones in %s; "+
			"run on %v, with any further flags of the first conversion: %ssaru init --force --from %s %s && saru push",
			strings.Join(keys, ", "), others[0], fetch, keepalivedConfigPath, flags))
	}
	return remarks
}

// guessGatewayFlag returns the --gateway that has made files in mode single, or "" if nothing shows one.
// own is this director's conversion without that flag.
//
// The import can report a false difference if no service uses NAT, or if only the flag shows which
// instance has the gateway. The guess can also hide a true difference: one address with a prefix
// length that only the first director has, on the servers' LAN or on a LAN without services.
func (c conversionResult) guessGatewayFlag(own *clusterSpec) string {
	servers := serversBehindNAT(own.services...)
	if len(servers) == 0 {
		return ""
	}
	for _, s := range c.shares {
		for _, text := range s.Addresses {
			// The flag adds an address with its prefix length, and makes no share of its own.
			first, _, _ := strings.Cut(text, " ")
			p, err := netip.ParsePrefix(first)
			if err != nil || own.isVirtualAddr(p.Addr()) || len(s.Addresses) == 1 {
				continue
			}
			lan, isNear := longestPrefixMatch(own.ownAddrs, p.Addr())
			hasClients := slices.ContainsFunc(own.services, func(s health.Service) bool { return lan.Contains(s.ID.Addr.Addr()) })
			if isNear && (!hasClients || slices.ContainsFunc(servers, lan.Contains)) {
				return p.Addr().String()
			}
		}
	}
	if len(own.shares) < len(c.shares) {
		// The first conversion may have had a reason to leave the real servers' gateway in a share of its own.
		return valueNone
	}
	return ""
}

// suggestCopyOfScripts returns the commands that fetch this director's folder and scripts, and flags
// that name the copy. From keepalived.conf alone, the other director would judge its own scripts again.
func (ic *importedConfig) suggestCopyOfScripts(own netip.Addr, flags string) (fetch, newFlags string) {
	if len(ic.scriptPaths) == 0 {
		return "", flags
	}
	folder := filepath.Dir(keepalivedConfigPath) + "/"
	sources := []string{own.String() + ":" + folder + "*"}
	for _, path := range ic.scriptPaths {
		if !strings.HasPrefix(path, folder) {
			sources = append(sources, own.String()+":"+path)
		}
	}
	// This director's flag is the last one.
	flags = flags[:strings.LastIndex(flags, "=")]
	return fmt.Sprintf("mkdir -p %v && scp -rp %s %[1]v && ", own, joinWords(sources)), fmt.Sprintf("%s=%v/keepalived.conf", flags, own)
}

// findShare returns the share that has an address of s, or no address like s, or else nil.
func (c conversionResult) findShare(s settings.ShareSection) *settings.ShareSection {
	host := func(address string) string { return address[:strings.IndexAny(address+" ", "/ ")] }
	hosts := map[string]bool{}
	for _, address := range s.Addresses {
		hosts[host(address)] = true
	}
	for i, other := range c.shares {
		if len(s.Addresses)+len(other.Addresses) == 0 || slices.ContainsFunc(other.Addresses, func(a string) bool { return hosts[host(a)] }) {
			return &c.shares[i]
		}
	}
	return nil
}

// combinedPriorityPattern matches the priority that combineScripts gives to a script.
var combinedPriorityPattern = regexp.MustCompile(`"\$3" \d+ &`)

// listValues returns the sorted values of the keys that say what a director does. It leaves out
// names, times, priorities and weights, in which the files of a pair often differ without harm.
func (c conversionResult) listValues() map[string][]string {
	values := map[string][]string{"share.notify": nil, "[[track]]": nil}
	add := func(key string, more ...string) { values[key] = append(values[key], more...) }
	for _, s := range c.shares {
		add("share.addresses", s.Addresses...)
		add("share.interface", s.Interface)
		add("share.routes", s.Routes...)
		add("share.rules", s.Rules...)
		if n := s.Notify; n != nil && n.KeepalivedCommand+n.MasterCommand+n.BackupCommand+n.FaultCommand+n.StopCommand != "" {
			general := combinedPriorityPattern.ReplaceAllString(n.KeepalivedCommand, "")
			add("share.notify", formatValue([]string{general, n.MasterCommand, n.BackupCommand, n.FaultCommand, n.StopCommand, n.User}))
		}
	}
	for _, t := range c.trackers {
		// A file with a weight is inverted only in a conversion from one file.
		add("[[track]]", formatValue([]any{t.Command, t.User, t.Process, t.File, t.Interface, t.Connect, t.Invert && t.File == ""}))
	}
	for key, list := range values {
		values[key] = slices.Compact(slices.Sorted(slices.Values(list)))
	}
	return values
}

// sortLines leaves out the commas, because the last entry of a list has none.
func sortLines(text []byte) []string {
	return slices.Sorted(strings.Lines(strings.ReplaceAll(string(text), ",\n", "\n")))
}
