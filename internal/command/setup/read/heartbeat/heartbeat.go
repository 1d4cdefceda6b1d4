// Package heartbeat converts ha.cf, haresources and the files that these name. Each line of
// haresources becomes a spec.Group.
//
// This reader is frozen: it keeps working and gets bug fixes, and a new feature need not work with it.
package heartbeat

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io/fs"
	"iter"
	"net"
	"net/netip"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"saru/internal/base/input"
	"saru/internal/checkd/loader/keywords"
	"saru/internal/checkd/loader/ldirectord"
	"saru/internal/checkd/loader/mon"
	checks "saru/internal/checkd/settings"
	"saru/internal/command/configdir"
	"saru/internal/command/setup/machine"
	"saru/internal/command/setup/read/vrrp"
	"saru/internal/command/setup/spec"
	"saru/internal/config"
)

// A converter reads ha.cf, haresources and the files that these name. The syntax is that
// of ha.cf(5), and of ipres and resource2arg in ResourceManager of heartbeat 3.0.6.
type converter struct {
	*spec.Source
	machine   *machine.Machine
	configDir string
	nodes     []string
	// ucastDevices has the interfaces of the ucast lines in their order.
	ucastDevices       []string
	ucastHostsByDevice map[string][]string
	noFailback         bool
	deadtime           spec.SilenceTolerance
	// firstPingLine is zero if there is no ping node.
	firstPingLine checks.FileLine
	runsIPFail    bool
	// stonithLine is zero if heartbeat fenced no node.
	stonithLine checks.FileLine
	counts      haCounts
	// serviceReport collects the errors and remarks about the services.
	serviceReport checks.Report
}

// Convert adds to src what the ha.cf called name and the haresources beside it describe.
func Convert(ctx context.Context, src *spec.Source, m *machine.Machine, name string) error {
	h := &converter{Source: src, machine: m, configDir: filepath.Dir(name), ucastHostsByDevice: map[string][]string{}}
	text, err := m.Files.ReadFile(name)
	if err != nil {
		return config.Invalidf("--from: %w", err)
	}
	h.deadtime = spec.SilenceTolerance{At: checks.FileLine{File: name}, Source: "heartbeat", Duration: defaultDeadtime}
	h.readDirectives(name, text)
	if src.Err() != nil {
		return src.Err()
	}
	src.SilenceTolerances = []spec.SilenceTolerance{h.deadtime}
	if len(h.nodes) == 0 {
		h.Remarkf(spec.InFile(name), "it names no node; check that the file is complete")
	}
	h.choosePeers()
	if len(h.PingHosts) > 0 && !h.runsIPFail {
		h.Remarkf(h.firstPingLine, "without ipfail ping nodes moved nothing; now a director that reaches fewer of them than another gives its share away")
	}
	src.AddrsFile = filepath.Join(h.configDir, "haresources")
	if text, err = m.Files.ReadFile(src.AddrsFile); err != nil {
		if !errors.Is(err, fs.ErrNotExist) {
			return config.Invalidf("%w", err)
		}
		return config.Invalidf("%w; without it use --from with ldirectord.cf or %q", err, machine.KernelTable)
	}
	for at, words := range h.splitStatements(src.AddrsFile, text) {
		h.readResourceLine(at, words[0], words[1:])
	}
	if h.stonithLine.File != "" && src.HasResourcesThatMustNotRunTwice() {
		h.Errorf(h.stonithLine, "%sstonith kept the resources from running twice, and saru cannot power a director off, so nothing is converted; "+
			"leave them to heartbeat or Pacemaker, or, if their storage refuses a second writer, convert a copy of ha.cf without stonith", checks.TaskPrefix)
		return src.Err()
	}
	// ldirectord often runs on both directors, and is no resource then.
	if len(src.CheckdConfig.Services) == 0 {
		if name, text, found := h.readFirstFile(checks.FileLine{File: name}, filepath.Join(h.configDir, "ldirectord.cf")); found {
			ldirectord.Read(h.CheckdConfig, name, text, &h.serviceReport)
		}
	}
	if src.HasExceededLimit() {
		return src.Err()
	}
	src.CheckdConfig.ReplacesVRRP = true
	return src.BuildServices(ctx, m, &h.serviceReport)
}

func (h *converter) readDirectives(name string, text []byte) {
	for at, words := range h.splitStatements(name, text) {
		directive, args := strings.ToLower(words[0]), words[1:]
		switch k, isKnown := keywords.Find(keywords.HAConf, directive); {
		case !isKnown:
			h.Remarkf(at, "%s is not taken: heartbeat 3 does not know it either; check its spelling", words[0])
		case k.Treatment == keywords.Harmless:
		case len(args) == 0:
			h.Remarkf(at, "%s has no value and is ignored", directive)
		case k.Treatment == keywords.Converted:
			h.convertDirective(at, directive, args)
		case k.Condition == keywords.IfNotNone && strings.EqualFold(args[0], "none"):
		case k.Condition == keywords.IfOn && isOff(args[0]):
		case k.Condition == keywords.IfNotIPFail && namesProgram(args, "ipfail"):
			h.runsIPFail = true
		case k.Condition == keywords.IfNotIPFail && namesProgram(args, "ccm"):
		default:
			h.addKeywordNote(at, directive, k)
		}
	}
}

func namesProgram(args []string, program string) bool {
	return slices.ContainsFunc(args, func(arg string) bool { return filepath.Base(arg) == program })
}

func (h *converter) addKeywordNote(at checks.FileLine, name string, k keywords.Keyword) {
	if k.IsTask {
		h.Taskf(at, "%s", k.Note(name))
	} else {
		h.Remarkf(at, "%s", k.Note(name))
	}
}

// defaultDeadtime is that of heartbeat 3.0.6.
const defaultDeadtime = 30 * time.Second

// haTimeUnits turns the long names of heartbeat's units into those of time.ParseDuration.
var haTimeUnits = strings.NewReplacer("sec", "s", "min", "m", "hr", "h")

// readDeadtime takes a time of ha.cf, whose default unit is the second.
func (h *converter) readDeadtime(at checks.FileLine, value string) {
	text := haTimeUnits.Replace(value)
	if strings.Trim(text, "0123456789.") == "" {
		text += "s"
	}
	d, err := time.ParseDuration(text)
	if err != nil || d <= 0 {
		h.Remarkf(at, "deadtime: %q is not a time such as 10 or 1500ms, and is ignored", value)
		return
	}
	h.deadtime.At, h.deadtime.Duration = at, d
}

func isOff(value string) bool {
	return slices.Contains([]string{"off", "no", "n", "false", "0"}, strings.ToLower(value))
}

func (h *converter) convertDirective(at checks.FileLine, directive string, args []string) {
	value := strings.ToLower(args[0])
	switch directive {
	case "node":
		h.nodes = append(h.nodes, args...)
	case "bcast", "udp":
		for device := range strings.FieldsSeq(strings.ReplaceAll(strings.Join(args, " "), ",", " ")) {
			h.HeartbeatLinks = append(h.HeartbeatLinks, spec.LocatedText{At: at, Text: device})
		}
	case "mcast", "mcast6", "ucast6":
		h.HeartbeatLinks = append(h.HeartbeatLinks, spec.LocatedText{At: at, Text: args[0]})
	case "ucast":
		h.HeartbeatLinks = append(h.HeartbeatLinks, spec.LocatedText{At: at, Text: args[0]})
		if _, has := h.ucastHostsByDevice[args[0]]; !has {
			h.ucastDevices = append(h.ucastDevices, args[0])
		}
		h.ucastHostsByDevice[args[0]] = append(h.ucastHostsByDevice[args[0]], args[1:]...)
	case "ping", "ping_group":
		if directive == "ping_group" {
			args = args[1:]
			if len(args) > 1 {
				h.Remarkf(at, "ping_group counted as one ping node; now each host counts, so a director that misses one of them gives its share away")
			}
		}
		if len(h.PingHosts) == 0 {
			h.firstPingLine = at
		}
		h.PingHosts = append(h.PingHosts, args...)
	case "auto_failback", "nice_failback":
		if !isOff(value) && !slices.Contains([]string{"on", "yes", "y", "true", "1", "legacy"}, value) {
			h.Remarkf(at, "%s: %q is not on, off or legacy, and is ignored", directive, args[0])
			return
		}
		h.noFailback = isOff(value) == (directive == "auto_failback")
	case "crm", "pacemaker":
		if !isOff(value) {
			h.Errorf(at, "Pacemaker has the resources, not haresources; use --from with ldirectord.cf or %q", machine.KernelTable)
		}
	case "stonith", "stonith_host":
		h.stonithLine = at
		h.Remarkf(at, "%s is not taken: a director that hangs is not powered off, and its lease keeps it from serving", directive)
	case "deadtime":
		h.readDeadtime(at, value)
	case "include":
		h.include(at, args[0])
	}
}

func (h *converter) include(at checks.FileLine, name string) {
	if !filepath.IsAbs(name) {
		name = filepath.Join(h.configDir, name)
	}
	if text, err := h.readNamedFile(at, name); err != nil {
		h.Taskf(at, "include is not taken: %v; copy that file here and convert again with --force", err)
	} else {
		h.readDirectives(name, text)
	}
}

// choosePeers takes the ucast lines of the first interface that leads to all other nodes, or else
// the nodes. Taking several of these would count a director twice.
func (h *converter) choosePeers() {
	h.Peers = h.nodes
	for _, device := range h.ucastDevices {
		hosts := h.ucastHostsByDevice[device]
		others := slices.Compact(slices.Sorted(slices.Values(slices.DeleteFunc(slices.Clone(hosts), h.isThisMachine))))
		if len(others) >= max(len(h.nodes)-1, 1) {
			h.Peers = hosts
			return
		}
	}
}

func (h *converter) isThisMachine(host string) bool {
	a, _ := netip.ParseAddr(host)
	return strings.EqualFold(machine.ShortHostName(host), h.machine.KeepalivedID) || h.machine.HasAddr(a)
}

// readResourceLine makes a group of a line of haresources.
func (h *converter) readResourceLine(at checks.FileLine, node string, resources []string) {
	g := &spec.Group{At: at, Name: "the line of " + node}
	// heartbeat compares the names of nodes in lower case.
	g.Preferred, g.NoFailback = []string{strings.ToLower(node)}, h.noFailback
	if len(h.nodes) > 0 && !slices.ContainsFunc(h.nodes, func(n string) bool { return strings.EqualFold(machine.ShortHostName(n), machine.ShortHostName(node)) }) {
		h.Taskf(at, "%s is no node of ha.cf; correct share.prefer in %s", node, configdir.SaruFile)
	}
	for _, resource := range resources {
		if !h.convertResource(g, resource) {
			g.Resources = append(g.Resources, resource)
		}
	}
	if len(g.Addrs)+len(g.Resources) > 0 {
		h.AddGroup(g)
	}
}

// bareAddrPattern matches the resources that ResourceManager gives to IPaddr.
var bareAddrPattern = regexp.MustCompile(`^\d[^.:]*(\.\d[^.:]*){3}`)

// convertResource converts a resource whose work the daemons take over, such as an address or
// ldirectord. It reports false if the resource stays a script.
func (h *converter) convertResource(g *spec.Group, resource string) bool {
	script, arg, _ := strings.Cut(resource, "::")
	host, _, _ := strings.Cut(resource, "/")
	if _, err := netip.ParseAddr(host); err == nil || bareAddrPattern.MatchString(resource) {
		script, arg = "IPaddr", resource
	}
	switch k, _ := keywords.Find(keywords.HAResources, script); script {
	case "IPaddr", "IPaddr2", "IPv6addr":
		v, ok := h.parseAddrResource(g.At, arg)
		if !ok {
			h.Errorf(g.At, "%q is not an IP address such as 10.9.0.100, or ADDRESS/BITS/INTERFACE/BROADCAST", arg)
			break
		}
		if len(g.Resources) > 0 {
			h.Remarkf(g.At, "the addresses now move before the resources start, so clients are refused meanwhile instead of waiting")
		}
		g.Addrs = append(g.Addrs, v)
	case "SendArp":
		host, _, _ := strings.Cut(arg, "/")
		a, _ := netip.ParseAddr(host)
		return spec.ContainsAddr(g.Addrs, a)
	case "Route":
		h.Remarkf(g.At, "Route stays a resource, and stops after the addresses have left; share.routes in %s moves a route together with them", configdir.SaruFile)
		return false
	case "ldirectord":
		// ld_init of ldirectord 4.12.0 looks in these places. Early versions added ".cf".
		arg = cmp.Or(arg, "ldirectord.cf")
		names := []string{filepath.Join(h.configDir, arg), filepath.Join(h.configDir, "conf", arg), filepath.Join(h.configDir, arg+".cf"), arg}
		if name, text, found := h.readFirstFile(g.At, names...); found {
			ldirectord.Read(h.CheckdConfig, name, text, &h.serviceReport)
		} else {
			h.Errorf(g.At, "cannot read any of %s", strings.Join(names, ", "))
		}
	case "mon":
		// Without lvs.alert mon watches something else, such as a database, and must go on.
		name, text, _ := h.readFirstFile(g.At, "/etc/mon.cf", "/etc/mon/mon.cf")
		if !strings.Contains(string(text), "lvs.alert") {
			h.Remarkf(g.At, "mon stays a resource, because no mon.cf here calls lvs.alert; an alert that stops heartbeat must now call 'saru drain'")
			return false
		}
		mon.Read(h.CheckdConfig, name, text, &h.serviceReport)
	case "LVSSyncDaemonSwap":
		_, device, _ := strings.Cut(arg, "::")
		h.SyncDaemon = vrrp.SyncDaemon{Interface: cmp.Or(device, "eth0")}
	default:
		if k.Treatment != keywords.Named {
			return false
		}
		h.addKeywordNote(g.At, script, k)
	}
	return true
}

// parseAddrResource parses ADDRESS[/MASK][/INTERFACE[:LABEL]][/BROADCAST]. As in heartbeat's findif,
// the mask is by default that of the LAN. Its IPaddr skips repeated slashes.
func (h *converter) parseAddrResource(at checks.FileLine, text string) (v spec.VirtualAddr, ok bool) {
	parts := strings.Split(text, "/")
	a, err := netip.ParseAddr(parts[0])
	if err != nil {
		return v, false
	}
	v = spec.VirtualAddr{Addr: a, At: at}
	var options []string
	for i, part := range slices.DeleteFunc(parts[1:], func(part string) bool { return part == "" }) {
		bits, err := strconv.Atoi(part)
		dotted, _ := netip.ParseAddr(part)
		maskBits, maskSize := net.IPMask(dotted.AsSlice()).Size()
		switch {
		case i == 0 && err == nil && bits > 0 && bits <= a.BitLen():
			v.PrefixLen = bits
		case i == 0 && maskSize == a.BitLen() && maskBits > 0:
			v.PrefixLen = maskBits
		case dotted.Is4() && a.Is4():
			options = append(options, "broadcast", part)
		case part[0] >= '0' && part[0] <= '9':
			return v, false
		default:
			var hasLabel bool
			v.Device, _, hasLabel = strings.Cut(part, ":")
			if hasLabel && a.Is4() {
				options = append(options, "label", part)
			}
		}
	}
	v.Options = strings.Join(options, " ")
	if v.PrefixLen == 0 {
		others := slices.DeleteFunc(slices.Clone(h.machine.Addresses), func(own machine.Addr) bool { return own.Addr() == a })
		if lan, found := machine.LongestPrefixMatch(others, a); found {
			v.PrefixLen = lan.Bits()
		}
	}
	return v, true
}

const (
	// maxHAFiles bounds the files that ha.cf and haresources name, which may include each other.
	maxHAFiles = 64
	// maxHAWords bounds the words of haresources, and of ha.cf with its includes.
	maxHAWords = 20_000
)

// haCounts is how much of heartbeat's files has been read.
type haCounts struct{ files, bytes, lines, words int }

// readNamedFile reads a file that the line at names. Together the files may be as large as one.
// Beyond a limit it records the refusal itself.
func (h *converter) readNamedFile(at checks.FileLine, name string) ([]byte, error) {
	if h.HasExceededLimit() {
		return nil, input.ErrRefused
	}
	text, err := h.machine.Files.ReadFile(name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	c := &h.counts
	c.files++
	c.bytes += len(text)
	c.lines += bytes.Count(text, []byte("\n"))
	switch {
	case errors.Is(err, input.ErrRefused):
		h.RefuseAtLimit(at, "%v", err)
	case c.files > maxHAFiles:
		h.RefuseAtLimit(at, "more than %d files are named; one of them may include itself", maxHAFiles)
	case c.bytes > input.MaxFileSize || c.lines > input.MaxLines:
		h.RefuseAtLimit(at, "the files of heartbeat have more than %s lines or %s; are they the right ones?", input.FormatCount(input.MaxLines), input.FormatSize(input.MaxFileSize))
	default:
		return text, err
	}
	return nil, input.ErrRefused
}

// readFirstFile reads the first of the files that exists. If that cannot be read, its services
// would be lost, so that is an error.
func (h *converter) readFirstFile(at checks.FileLine, names ...string) (name string, text []byte, found bool) {
	for _, name := range names {
		switch text, err := h.readNamedFile(at, name); {
		case err == nil:
			return name, text, true
		case errors.Is(err, fs.ErrPermission):
			h.Errorf(at, "%v; run it as root", err)
			return "", nil, false
		}
	}
	return "", nil, false
}

// splitStatements iterates over the words of each statement. A backslash continues a line.
func (h *converter) splitStatements(name string, text []byte) iter.Seq2[checks.FileLine, []string] {
	return func(yield func(checks.FileLine, []string) bool) {
		var start checks.FileLine
		var words []string
		for at, line := range checks.Lines(name, text) {
			if len(words) == 0 {
				start = at
			}
			line, _, _ = strings.Cut(line, "#")
			line, continued := strings.CutSuffix(strings.TrimSpace(line), `\`)
			for word := range strings.FieldsFuncSeq(line, checks.IsBlank) {
				h.counts.words++
				if h.counts.words > maxHAWords {
					h.RefuseAtLimit(start, "ha.cf and haresources have more than %s words; are they the right files?", input.FormatCount(maxHAWords))
					return
				}
				words = append(words, word)
			}
			if continued || len(words) == 0 {
				continue
			}
			if !yield(start, words) || h.HasExceededLimit() {
				return
			}
			words = nil
		}
		if len(words) > 0 {
			yield(start, words)
		}
	}
}
