package transfer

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
	"saru/internal/base/lists"
	checks "saru/internal/checkd/settings"
	"saru/internal/command/configdir"
	"saru/internal/command/setup/decide"
	"saru/internal/command/setup/machine"
	"saru/internal/command/setup/read"
	"saru/internal/command/setup/read/vrrp"
	"saru/internal/command/setup/render"
	"saru/internal/command/setup/request"
	"saru/internal/command/setup/script"
	"saru/internal/command/setup/spec"
	"saru/internal/saru/settings"
)

// CompareWithOwnConfig converts this director's keepalived.conf, and returns remarks on what differs
// in the imported files, which may have been made without it. The remarks name only keys, because
// a command may hold a secret.
func CompareWithOwnConfig(ctx context.Context, m *machine.Machine, imported configdir.Files, dir string, sent ...configdir.VRRPPriority) (remarks []checks.Remark) {
	imported = imported.WithInterfaceNames()
	theirs := imported.PeekSections()
	var own, others []netip.Addr
	for _, peer := range theirs.Peers {
		host, _, _ := strings.Cut(peer, ":")
		if a, _ := netip.ParseAddr(host); m.HasAddr(a) {
			own = append(own, a)
		} else {
			others = append(others, a)
		}
	}
	if len(theirs.Shares) == 0 || len(own) == 0 || len(others) == 0 || !m.HasFile(machine.KeepalivedPath) {
		return nil
	}
	theirs = theirs.SelectDirector(own[0])
	r := request.Request{ConvertFrom: machine.KeepalivedPath, Peers: theirs.Peers, Mode: theirs.Shares[0].ChooseMode()}
	if r.Mode != settings.ModeSingle.String() {
		// These modes have a gateway only in [share.inside].
		r.NATGateway = request.None
	}
	for _, s := range theirs.Shares {
		r.HasFullNAT = r.HasFullNAT || s.FullNAT
		if s.Inside != nil {
			r.NATGateway = s.Inside.Address
		}
	}
	if r.IsModeRouted() {
		// Without an election the scripts would be comments.
		r.PreferredDirectors = theirs.Shares[0].PreferredOwners
	}
	if imported[configdir.SyncdFile] != nil {
		r.Target = "ipvs"
	}
	var files configdir.Files
	c, err := planWithoutDialog(ctx, m, r, dir)
	if err == nil && r.NATGateway == "" && !r.HasFullNAT {
		r.NATGateway = guessGatewayFlag(theirs, c)
		if r.NATGateway != "" {
			c, err = planWithoutDialog(ctx, m, r, dir)
		}
	}
	if err == nil {
		files, err = render.Files(c, dir)
	}
	if err != nil {
		return spec.NewNotes(machine.KeepalivedPath + ": it cannot be converted as it is, so it was not compared; if it is in use, see that it names the same interfaces and commands as the imported files")
	}
	// A file with other addresses is not the source's partner.
	ours := files.PeekSections()
	if !slices.ContainsFunc(ours.Shares, func(s settings.ShareSection) bool { return findShare(theirs, s) != nil }) {
		return nil
	}
	var keys []string
	ourValues, theirValues := listValues(ours), listValues(theirs)
	for _, key := range slices.Sorted(maps.Keys(ourValues)) {
		if !slices.Equal(ourValues[key], theirValues[key]) {
			keys = append(keys, key)
		}
	}
	if files[configdir.CheckdFile] != nil && imported[configdir.CheckdFile] != nil && !slices.Equal(sortLines(files[configdir.CheckdFile]), sortLines(imported[configdir.CheckdFile])) {
		remarks = spec.NewNotes(machine.KeepalivedPath + ": its virtual servers differ from those in checkd.toml; all directors use that file, and 'checkd import " + machine.KeepalivedPath + "' shows this one's")
	}
	// The conversion has read only the other director's copies of the scripts.
	remarks = append(remarks, c.Source.ScriptTasks...)
	if !c.Source.HasVRRP() {
		// A file with only virtual servers has no settings of a share, and --from would refuse it.
		return remarks
	}
	if c.IsModeSingle() && len(others) == 1 {
		keys = append(keys, findWrongGuesses(theirs, c, sent)...)
	}
	if len(keys) > 0 {
		flags := spec.SuggestFromFlags(append(others[1:], own[0]))
		// The conversion has just read the file. One with conditions needs the host name.
		if text, _ := m.Files.ReadFile(machine.KeepalivedPath); read.ConfigIDPattern.Match(text) {
			flags = strings.Replace(flags, " "+own[0].String()+"=", " "+m.KeepalivedID+"=", 1)
		}
		fetch := ""
		if slices.Contains(keys, "[[track]]") || slices.Contains(keys, "share.notify") {
			fetch, flags = suggestCopyOfScripts(c.Source, own[0], flags)
		}
		remarks = append(remarks, spec.NewTaskf(machine.KeepalivedPath, "this director's own file differs from the imported ones in %s; "+
			"run on %v, with any further flags of the first conversion: %ssaru init --force --from %s %s && saru push",
			strings.Join(keys, ", "), others[0], fetch, machine.KeepalivedPath, flags))
	}
	return remarks
}

func planWithoutDialog(ctx context.Context, m *machine.Machine, r request.Request, dir string) (spec.Cluster, error) {
	r, src, err := read.Sources(ctx, m, r, nil)
	if err != nil {
		return spec.Cluster{}, err
	}
	return decide.Cluster(ctx, m, r, src, nil, dir)
}

// guessGatewayFlag returns the --gateway that has made files in mode single, or "" if nothing shows one.
// own is this director's conversion without that flag.
//
// BUG(import): The import can report a false difference if no service uses NAT, if only the flag shows which
// instance has the gateway, or if --address has added an address. Converting all files in one run avoids that.
// The guess can also hide a true difference: one address with a prefix
// length that only the first director has, on the servers' LAN or on a LAN without services.
func guessGatewayFlag(c configdir.Sections, own spec.Cluster) string {
	servers := spec.ServersBehindNAT(own.Services...)
	if len(servers) == 0 {
		return ""
	}
	for _, s := range c.Shares {
		for _, text := range s.Addresses {
			// The flag adds an address with its prefix length, and makes no share of its own.
			first, _, _ := strings.Cut(text, " ")
			p, err := netip.ParsePrefix(first)
			if err != nil || own.IsVirtualAddr(p.Addr()) || len(s.Addresses) == 1 {
				continue
			}
			lan, isNear := own.FindLAN(p.Addr())
			hasClients := slices.ContainsFunc(own.Services, func(s health.Service) bool { return lan.Contains(s.ID.Addr.Addr()) })
			if isNear && (!hasClients || slices.ContainsFunc(servers, lan.Contains)) {
				return p.Addr().String()
			}
		}
	}
	if len(own.Shares) < len(c.Shares) {
		// The first conversion may have had a reason to leave the real servers' gateway in a share of its own.
		return request.None
	}
	return ""
}

// suggestCopyOfScripts returns the commands that fetch this director's folder and scripts, and flags
// that name the copy. From keepalived.conf alone, the other director would judge its own scripts again.
func suggestCopyOfScripts(src *spec.Source, own netip.Addr, flags string) (fetch, newFlags string) {
	if len(src.ScriptPaths) == 0 {
		return "", flags
	}
	folder := filepath.Dir(machine.KeepalivedPath) + "/"
	sources := []string{own.String() + ":" + folder + "*"}
	for _, path := range src.ScriptPaths {
		if !strings.HasPrefix(path, folder) {
			sources = append(sources, own.String()+":"+path)
		}
	}
	// This director's flag is the last one.
	flags = flags[:strings.LastIndex(flags, "=")]
	return fmt.Sprintf("mkdir -p %v && scp -rp %s %[1]v && ", own, script.JoinWords(sources)), fmt.Sprintf("%s=%v/keepalived.conf", flags, own)
}

// findShare returns the share that has an address of s, or no address like s, or else nil.
func findShare(c configdir.Sections, s settings.ShareSection) *settings.ShareSection {
	host := func(address string) string { return address[:strings.IndexAny(address+" ", "/ ")] }
	hosts := map[string]bool{}
	for _, address := range s.Addresses {
		hosts[host(address)] = true
	}
	for i, other := range c.Shares {
		if len(s.Addresses)+len(other.Addresses) == 0 || slices.ContainsFunc(other.Addresses, func(a string) bool { return hosts[host(a)] }) {
			return &c.Shares[i]
		}
	}
	return nil
}

// combinedPriorityPattern matches the priority that CombineScripts gives to a script.
var combinedPriorityPattern = regexp.MustCompile(`"\$3" \d+ &`)

// listValues returns the sorted values of the keys that say what a director does. It leaves out
// names, times, priorities and weights, in which the files of a pair often differ without harm.
func listValues(c configdir.Sections) map[string][]string {
	values := map[string][]string{"share.notify": nil, "[[track]]": nil}
	add := func(key string, more ...string) { values[key] = append(values[key], more...) }
	for _, s := range c.Shares {
		add("share.addresses", s.Addresses...)
		add("share.interface", s.Interface)
		add("share.routes", s.Routes...)
		add("share.rules", s.Rules...)
		// The import may be stricter than this director's file.
		if s.Accept != nil && !*s.Accept {
			add("share.accept", "false")
		}
		if n := s.Notify; n != nil && n.KeepalivedCommand+n.MasterCommand+n.BackupCommand+n.FaultCommand+n.StopCommand != "" {
			general := combinedPriorityPattern.ReplaceAllString(n.KeepalivedCommand, "")
			add("share.notify", configdir.FormatValue([]string{general, n.MasterCommand, n.BackupCommand, n.FaultCommand, n.StopCommand, n.User}))
		}
	}
	for _, t := range c.Trackers {
		// A file with a weight is inverted only in a conversion from one file.
		add("[[track]]", configdir.FormatValue([]any{t.Command, t.User, t.Process, t.File, t.Interface, t.Connect, t.Invert && t.File == ""}))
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

// findWrongGuesses names the settings by which a pair would choose another owner than keepalived.
func findWrongGuesses(c configdir.Sections, own spec.Cluster, sent []configdir.VRRPPriority) (keys []string) {
	for _, g := range own.Shares {
		i := slices.IndexFunc(sent, func(p configdir.VRRPPriority) bool { return g.HasAddr(p.Addr) })
		if i < 0 {
			continue
		}
		s := findShare(c, settings.ShareSection{Addresses: []string{sent[i].Addr.String()}})
		if s == nil || hasRealPriorities(s, g.BasePriority) {
			continue
		}
		first := g.Leader
		last := &vrrp.Instance{HealthyPriority: sent[i].Value, NoPreempt: sent[i].NoPreempt}
		if last.HealthyPriority > first.HealthyPriority {
			first, last = last, first
		}
		isSwitchedOff := !s.FailsBack()
		failsBack := len(s.PreferredOwners) > 0 && !isSwitchedOff
		// A guess switches the failback off only for nopreempt. Some notes advise the operator to do so.
		isOperatorsChoice := isSwitchedOff && !sent[i].NoPreempt
		if failsBack != spec.Preempts(first, last) && !isOperatorsChoice {
			keys = lists.AppendUnique(keys, "share.failback")
		} else if failsBack {
			// A host name is the operator's choice, and no guess.
			a, err := netip.ParseAddr(s.PreferredOwners[0])
			if err == nil && own.IsOwnAddr(a) != (first == g.Leader) {
				keys = lists.AppendUnique(keys, "share.prefer")
			}
		}
		for _, t := range g.Weighted {
			isTooSmall := t.Kind != vrrp.TrackFile && t.Size() <= first.HealthyPriority-last.HealthyPriority
			if isTooSmall || last.NoPreempt {
				keys = lists.AppendUnique(keys, "a weight that never moved the addresses")
			}
		}
	}
	return keys
}

// hasRealPriorities reports whether a share's priorities come from all files, or from the operator.
func hasRealPriorities(s *settings.ShareSection, own int) bool {
	return slices.ContainsFunc(s.Priorities, func(p int) bool { return p == own || !slices.Contains(spec.GuessedPriorities, p) })
}
