package setup

import (
	"cmp"
	"context"
	"iter"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"unicode"

	"saru/internal/checkd/loader/keepalived"
	"saru/internal/checkd/loader/ldirectord"
	"saru/internal/checkd/loader/mon"
	checks "saru/internal/checkd/settings"
	"saru/internal/config"
)

// A haConfigReader reads ha.cf, haresources and the files that these name. The syntax is that
// of ha.cf(5), and of ipres and resource2arg in ResourceManager of heartbeat 3.0.6.
type haConfigReader struct {
	*importedConfig
	machine   *Machine
	configDir string
	// ucastInterface is the first interface with a ucast line. Other interfaces lead to the
	// same peers.
	ucastInterface string
	noFailback     bool
	// serviceReport collects the errors and remarks about the services.
	serviceReport checks.Report
}

func (s *importedConfig) readHAConfig(ctx context.Context, m *Machine, name string) error {
	h := &haConfigReader{importedConfig: s, machine: m, configDir: filepath.Dir(name)}
	text, err := m.Files.ReadFile(name)
	if err != nil {
		return config.Invalidf("--from: %w", err)
	}
	if h.readDirectives(name, text); s.Err() != nil {
		return s.Err()
	}
	name = filepath.Join(h.configDir, "haresources")
	if text, err = m.Files.ReadFile(name); err != nil {
		return config.Invalidf("%w; without it use --from with ldirectord.cf or %q", err, fromKernelTable)
	}
	for at, words := range splitStatements(name, text) {
		g, known := &failoverGroup{at: at, name: "the line of " + words[0]}, len(s.virtualAddrs)
		g.preferred, g.noFailback = words[:1], h.noFailback
		for _, resource := range words[1:] {
			if !h.convertResource(at, resource) {
				g.resources = append(g.resources, resource)
			}
		}
		if g.addrs = slices.Clone(s.virtualAddrs[known:]); len(g.addrs)+len(g.resources) > 0 {
			s.groups = append(s.groups, g)
		}
	}
	// ldirectord often runs on both directors, and is no resource then.
	if name = filepath.Join(h.configDir, "ldirectord.cf"); len(s.checkdConfig.Services) == 0 && m.hasFile(name) {
		h.readServicesFromFirstFile(checks.FileLine{File: name}, ldirectord.Read, name)
	}
	return s.buildServices(ctx, m, &h.serviceReport)
}

func (h *haConfigReader) readDirectives(name string, text []byte) {
	var nodes []string
	for at, words := range splitStatements(name, text) {
		directive, args := strings.ToLower(words[0]), words[1:]
		if len(args) == 0 {
			continue
		}
		off := slices.Contains([]string{"off", "no", "n", "false", "0"}, strings.ToLower(args[0]))
		switch directive {
		case "node":
			nodes = append(nodes, args...)
		case "ucast":
			if len(h.peers) == 0 || args[0] == h.ucastInterface {
				h.ucastInterface, h.peers = args[0], append(h.peers, args[1:]...)
			}
		case "ping":
			h.pingHosts = append(h.pingHosts, args...)
		case "ping_group":
			h.pingHosts = append(h.pingHosts, args[1:]...)
		case "auto_failback":
			h.noFailback = off
		case "nice_failback":
			h.noFailback = !off
		case "crm", "pacemaker":
			if !off {
				h.Errorf(at, "Pacemaker has the resources, not haresources; use --from with ldirectord.cf or %q", fromKernelTable)
			}
		case "stonith", "stonith_host", "watchdog":
			h.Remarkf(at, "%s is not taken: a lease fences a director's packets, but not its resources", directive)
		case "include":
			h.Remarkf(at, "include is not taken: if that file has node, ucast or ping lines, copy them here")
		case "respawn":
			// cluster.ping replaces ipfail.
			if !strings.HasSuffix(args[len(args)-1], "/ipfail") {
				h.Remarkf(at, "respawn is not taken: start that program by a service of its own")
			}
		}
	}
	if len(h.peers) == 0 {
		h.peers = nodes
	}
}

// convertResource converts a resource whose work the daemons take over, such as an address or
// ldirectord. It reports false for any other resource.
func (h *haConfigReader) convertResource(at checks.FileLine, resource string) bool {
	script, arg, _ := strings.Cut(resource, "::")
	host, _, _ := strings.Cut(resource, "/")
	if _, err := netip.ParseAddr(host); err == nil || unicode.IsDigit(rune(resource[0])) {
		script, arg = "IPaddr", resource
	}
	switch script {
	case "IPaddr", "IPaddr2", "IPv6addr":
		// ADDRESS[/MASK][/INTERFACE[:LABEL]][/BROADCAST]
		device := ""
		for _, part := range strings.Split(arg, "/")[1:] {
			if strings.ContainsFunc(part, unicode.IsLetter) {
				device, _, _ = strings.Cut(part, ":")
			}
		}
		h.addVirtualAddr(at, arg, device)
	case "ldirectord":
		// ld_init of ldirectord 4.12.0 looks in these places. Early versions added ".cf".
		arg = cmp.Or(arg, "ldirectord.cf")
		h.readServicesFromFirstFile(at, ldirectord.Read, filepath.Join(h.configDir, arg), filepath.Join(h.configDir, "conf", arg), filepath.Join(h.configDir, arg+".cf"), arg)
	case "mon":
		h.readServicesFromFirstFile(at, mon.Read, "/etc/mon.cf", "/etc/mon/mon.cf")
	case "LVSSyncDaemonSwap":
		_, device, _ := strings.Cut(arg, "::")
		h.syncDaemon = keepalived.SyncDaemon{Interface: cmp.Or(device, "eth0")}
	default:
		return false
	}
	return true
}

// readServicesFromFirstFile adds the services of the first file that can be read.
func (h *haConfigReader) readServicesFromFirstFile(at checks.FileLine, read func(*checks.File, string, []byte, *checks.Report), names ...string) {
	for _, name := range names {
		if text, err := h.machine.Files.ReadFile(name); err == nil {
			read(h.checkdConfig, name, text, &h.serviceReport)
			return
		}
	}
	h.Errorf(at, "cannot read any of %s", strings.Join(names, ", "))
}

// splitStatements iterates over the words of each statement. A backslash continues a line.
func splitStatements(name string, text []byte) iter.Seq2[checks.FileLine, []string] {
	return func(yield func(checks.FileLine, []string) bool) {
		var start checks.FileLine
		var words []string
		for at, line := range checks.Lines(name, text) {
			if len(words) == 0 {
				start = at
			}
			line, _, _ = strings.Cut(line, "#")
			line, continued := strings.CutSuffix(strings.TrimSpace(line), `\`)
			if words = append(words, strings.FieldsFunc(line, checks.IsBlank)...); continued || len(words) == 0 {
				continue
			}
			if !yield(start, words) {
				return
			}
			words = nil
		}
		if len(words) > 0 {
			yield(start, words)
		}
	}
}
