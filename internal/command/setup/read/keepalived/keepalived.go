// Package keepalived converts VRRP: each instance or sync group becomes a spec.Group.
//
// To convert a further keyword, parse it in package vrrp, mark it as converted in
// internal/checkd/loader/keywords/keepalived.go, and use its value here.
package keepalived

import (
	"cmp"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	keepalivedconf "saru/internal/checkd/loader/keepalived"
	checks "saru/internal/checkd/settings"
	"saru/internal/command/configdir"
	"saru/internal/command/setup/machine"
	"saru/internal/command/setup/read/vrrp"
	"saru/internal/command/setup/script"
	"saru/internal/command/setup/spec"
	"saru/internal/daemon/mail"
	"saru/internal/kernel/iproute"
	"saru/internal/saru/settings"
)

// These limits keep a conversion quick. No larger file fits into one cluster in practice.
const (
	MaxNetworkLines = 16 << 10
	maxVRRPParts    = 4 << 10
)

// A converter turns keepalived's instances and sync groups into failover groups.
type converter struct {
	script.Inspector
	scriptRules keepalivedconf.ScriptRules
	// parentOf maps the interfaces that keepalived made to those below them.
	parentOf map[string]string
	// stopsKeepalived has the names of the check scripts that forced a failover in that way.
	stopsKeepalived map[string]bool
	// These describe the leading instances of all groups.
	lowestPriority, highestPriority int
	hasMaster                       bool
}

// Convert adds the groups, the peers and the sync daemon of a parsed file to src.
func Convert(src *spec.Source, m *machine.Machine, file vrrp.Config) {
	c := &converter{Source: src, Machine: m, scriptRules: file.ScriptRules, parentOf: map[string]string{}, stopsKeepalived: map[string]bool{}, lowestPriority: vrrp.OwnerPriority}
	src.Peers, src.SyncDaemon = file.Peers, file.SyncDaemon
	src.OldProgram = spec.OldProgram{RunsVRRPOnHost: len(file.Groups) > 0 && m.RunsKeepalived, HasSyncDaemon: file.SyncDaemon.Interface != ""}
	src.HasUnicastPeers = len(file.Peers) > 0
	lines, parts := 0, 0
	for _, from := range file.Groups {
		leader := findLeadingInstance(from)
		c.lowestPriority, c.highestPriority = min(c.lowestPriority, leader.Priority), max(c.highestPriority, leader.Priority)
		c.hasMaster = c.hasMaster || isMaster(leader)
		parts += len(from.Instances) + len(from.Trackers) + len(from.Notifications)
		for _, n := range from.Notifications {
			if n.Keyword == "notify_stop" || n.Keyword == "notify" {
				src.OldProgram.HasStopScript = true
			}
		}
		for _, in := range from.Instances {
			lines += len(in.Addresses) + len(in.ExcludedAddresses) + len(in.Routes) + len(in.Rules)
			if in.VirtualInterface != "" {
				c.parentOf[in.VirtualInterface] = in.Interface
				src.OldProgram.HasVirtualInterfaces = true
			}
		}
		if lines > MaxNetworkLines || parts > maxVRRPParts {
			src.Errorf(from.At, "the file has more than %d addresses, routes and rules, or more than %d instances, trackers and scripts; divide it between clusters", MaxNetworkLines, maxVRRPParts)
			return
		}
	}
	for _, from := range file.Groups {
		c.convertGroup(from)
	}
}

func (c *converter) convertGroup(from *vrrp.Group) {
	g := &spec.Group{At: from.At, Name: "vrrp_instance " + from.Name, Device: from.Instances[0].Interface}
	if from.IsSyncGroup {
		g.Name = "vrrp_sync_group " + from.Name
	}
	var links []vrrp.Tracker
	for _, in := range from.Instances {
		links = append(links, c.convertNetwork(in, g)...)
	}
	g.Mail = c.convertMail(from)
	c.remarkOnScriptsAfterSplit(from)
	awaitsRepair := c.convertNotifications(from, g)
	if len(g.Addrs)+len(g.Routes)+len(g.Rules)+len(g.Scripts) == 0 && !awaitsRepair {
		c.Remarkf(g.At, "%s is not taken: it has no address, route or notify script", g.Name)
		return
	}
	leader := findLeadingInstance(from)
	g.Leader = leader
	g.Instances = from.Instances
	g.OwnerChoice = spec.OwnerChoice{OwnRank: c.guessRank(leader, g), NoFailback: leader.NoPreempt, FailbackDelay: leader.PreemptDelay}
	c.convertTrackers(from, links, g)
	noteVRRPTolerance(c.Inspector.Source, g, from.Instances)
	c.AddGroup(g)
}

// findLeadingInstance returns the instance whose state and priority stand for its group.
func findLeadingInstance(g *vrrp.Group) *vrrp.Instance {
	return g.Instances[max(0, slices.IndexFunc(g.Instances, isMaster))]
}

func isMaster(in *vrrp.Instance) bool {
	return in.State == "MASTER" || in.Priority == vrrp.OwnerPriority
}

// guessRank guesses whether this director is the preferred one, for want of the others' priorities.
func (c *converter) guessRank(in *vrrp.Instance, g *spec.Group) spec.Rank {
	lowest, highest := c.lowestPriority, c.highestPriority
	holds := slices.ContainsFunc(c.Machine.Addresses, func(a machine.Addr) bool { return spec.ContainsAddr(g.Addrs, a.Addr()) })
	// Machine lists no link-local addresses, so their absence shows nothing.
	standsBy := !holds && c.Machine.RunsKeepalived && slices.ContainsFunc(g.Addrs, spec.VirtualAddr.IsGlobalUnicast)
	// nopreempt and preempt_delay need state BACKUP on all directors.
	isPlainBackup := in.State == "BACKUP" && !in.NoPreempt && in.PreemptDelay == 0
	switch {
	case in.Priority == vrrp.OwnerPriority, holds:
		return spec.RankFirst
	case standsBy:
		return spec.RankLast
	case isMaster(in):
		return spec.RankFirst
	case isPlainBackup && c.hasMaster:
		return spec.RankLast
	case lowest < highest:
		return rankIf(in.Priority == highest)
	case isPlainBackup:
		return spec.RankLast
	// Both priorities may be above the default, so this is too weak for a file without a state.
	case in.State != "" && in.Priority != vrrp.DefaultPriority:
		return rankIf(in.Priority > vrrp.DefaultPriority)
	}
	return spec.RankUnknown
}

func rankIf(isFirst bool) spec.Rank {
	if isFirst {
		return spec.RankFirst
	}
	return spec.RankLast
}

// PeekVRRP leaves all errors to the conversion.
func PeekVRRP(m *machine.Machine, file string) vrrp.Config {
	text, _ := m.Files.ReadFile(file)
	return vrrp.Read(file, text, m.KeepalivedID, m.Files, new(checks.Report))
}

// ReadPriorities returns nil unless this machine has a valid keepalived.conf.
func ReadPriorities(m *machine.Machine) (all []configdir.VRRPPriority) {
	src := new(spec.Source)
	Convert(src, m, PeekVRRP(m, machine.KeepalivedPath))
	for _, g := range src.Groups {
		if len(g.Addrs) > 0 {
			all = append(all, configdir.VRRPPriority{Addr: g.Addrs[0].Addr, Value: g.Leader.HealthyPriority, NoPreempt: g.Leader.NoPreempt})
		}
	}
	return all
}

// skewPriority stands for the standby's priority, on which keepalived's skew depends. One file does
// not show that priority, and the files of a pair must give the same lease.
//
// With advert_int 1 this value gives a lease of 3.4 s. That outlasts every stall of three adverts. A
// standby of priority 100 took over after 2.6 to 3.6 s, and the lease ends within a second of the earliest.
const skewPriority = 154

// noteVRRPTolerance records the tolerance of a group. A sync group moves only when all of its
// instances have timed out.
func noteVRRPTolerance(src *spec.Source, g *spec.Group, instances []*vrrp.Instance) {
	var longest time.Duration
	for _, in := range instances {
		longest = max(longest, in.MasterDownInterval(skewPriority).Round(10*time.Millisecond))
	}
	src.SilenceTolerances = append(src.SilenceTolerances, spec.SilenceTolerance{At: g.At, Source: g.Name, Duration: longest})
}

// convertMail returns nil if a group's roles are not mailed. keepalived takes any text for an
// address, so a wrong one gets a remark and does not stop the conversion.
func (c *converter) convertMail(from *vrrp.Group) *spec.RoleMail {
	if from.Mail == nil {
		return nil
	}
	m := settings.Mail{Server: from.Mail.Server, Sender: from.Mail.Sender}
	for _, to := range from.Mail.Recipients {
		if mail.IsMailbox(to) {
			m.Recipients = append(m.Recipients, to)
		} else {
			c.Remarkf(from.At, "notification_email: %q is not taken, because it is no mail address", to)
		}
	}
	if _, err := m.Validate(); err != nil {
		c.Remarkf(from.At, "smtp_alert is not taken, because saru would refuse %v", err)
		return nil
	}
	if len(m.Recipients) == 0 {
		return nil
	}
	return &spec.RoleMail{Mail: m, Instance: from.Name, IsSyncGroup: from.IsSyncGroup}
}

const whereToAddByScript = "in share.notify.master, and the same with del in backup, fault and stop"

// convertNetwork adds an instance's addresses, routes and rules to g. It returns trackers for the
// interfaces that keepalived watched without being told to.
func (c *converter) convertNetwork(in *vrrp.Instance, g *spec.Group) (links []vrrp.Tracker) {
	watch := func(device string) {
		links = append(links, vrrp.Tracker{At: in.At, Kind: vrrp.TrackInterface, Name: device})
	}
	first := len(g.Addrs)
	for i, line := range slices.Concat(in.Addresses, in.ExcludedAddresses) {
		v, ok := c.convertAddress(line, in.Interface)
		switch {
		case !ok:
		case i < len(in.Addresses) && len(g.Addrs) > first && g.Addrs[first].Is4() != v.Is4():
			c.Remarkf(line.At, "%v is not taken: keepalived ignored it too, because virtual_ipaddress has one family; add it to share.addresses if you want it", v.Addr)
		default:
			g.Addrs = append(g.Addrs, v)
		}
	}
	if !in.DontTrackPrimary && in.Interface != "" {
		watch(in.Interface)
	}
	for _, line := range in.Routes {
		text, isTracked := c.removeOwnWords(line.Words)
		route, err := iproute.ParseRoute(text)
		if err != nil {
			c.Taskf(line.At, "this route is not taken: %v; if it is needed, run 'ip route add %s' "+whereToAddByScript, err, text)
			continue
		}
		// ip(8) gives a route without a gateway the scope link, and keepalived does not.
		if route.Scope == unix.RT_SCOPE_LINK && !slices.Contains(line.Words, "scope") {
			text += " scope global"
		}
		g.Routes = append(g.Routes, spec.LocatedText{At: line.At, Text: text})
		if isTracked && len(route.NextHops) == 1 && route.NextHops[0].Device != "" {
			watch(route.NextHops[0].Device)
		}
	}
	for _, line := range in.Rules {
		text, isTracked := c.removeOwnWords(line.Words)
		rule, err := iproute.ParseRule(text)
		if err != nil {
			c.Taskf(line.At, "this rule is not taken: %v; if it is needed, run 'ip rule add %s' "+whereToAddByScript, err, text)
			continue
		}
		g.Rules = append(g.Rules, spec.LocatedText{At: line.At, Text: text})
		for _, device := range []string{rule.InputDevice, rule.OutputDevice} {
			if isTracked && device != "" {
				watch(device)
			}
		}
	}
	return links
}

func (c *converter) realInterface(name string) string { return cmp.Or(c.parentOf[name], name) }

// removeOwnWords returns a route or a rule without the words that only keepalived needs.
func (c *converter) removeOwnWords(words []string) (text string, isTracked bool) {
	var kept []string
	for i := 0; i < len(words); i++ {
		switch words[i] {
		case "no_track":
		// The protocol only says who has made the route.
		case "track_group", "protocol", "proto":
			i++
		default:
			kept = append(kept, c.realInterface(words[i]))
		}
	}
	return strings.Join(kept, " "), !slices.Contains(words, "no_track")
}

// convertAddress follows alloc_ipaddress in keepalived's vrrp_ipaddress.c, which goes on after
// most mistakes.
func (c *converter) convertAddress(line vrrp.Line, device string) (v spec.VirtualAddr, ok bool) {
	host, length, hasLength := strings.Cut(line.Words[0], "/")
	a, err := netip.ParseAddr(host)
	switch {
	case err != nil || a.Zone() != "" || a.Is4In6():
		c.Taskf(line.At, "%q is not taken, as under keepalived: it is no IP address; if you need one, add it to share.addresses in %s", host, configdir.SaruFile)
		return v, false
	case !a.IsGlobalUnicast() && !(a.Is6() && a.IsLinkLocalUnicast()):
		c.Taskf(line.At, "%v is not taken: saru shares no address of this kind; if it is needed, run 'ip address add %s dev %s' "+whereToAddByScript, a, line.Words[0], c.realInterface(device))
		return v, false
	}
	v = spec.VirtualAddr{Addr: a, At: line.At}
	if v.PrefixLen, err = strconv.Atoi(length); hasLength && (err != nil || v.PrefixLen < 1 || v.PrefixLen > a.BitLen()) {
		v.PrefixLen = 0
		c.Remarkf(line.At, "%q is no prefix length from 1 to %d, so the address has no network", length, a.BitLen())
	}
	for rest := line.Words[1:]; len(rest) > 0; {
		n := 1
		if slices.Contains([]string{"dev", "label", "brd", "broadcast", "peer", "scope", "preferred_lft"}, rest[0]) {
			n = min(2, len(rest))
		}
		option := strings.Join(rest[:n], " ")
		switch _, err := iproute.ParseAddress(host + " " + option); {
		case option == "dev lo":
			c.Remarkf(line.At, "the address goes on the instance's interface instead of lo, so its owner also answers ARP for it there")
		case rest[0] == "dev" && n == 2:
			device = rest[1]
		case option == "no_track":
			c.Remarkf(line.At, "no_track is not taken: a director gives a share up when one of the share's interfaces has no carrier")
		case option == "use_vmac":
			c.OldProgram.HasVirtualInterfaces = true
			c.Remarkf(line.At, "use_vmac is not taken: the address has its owner's own MAC")
		case err != nil:
			c.Remarkf(line.At, "the address is taken without %q", option)
		default:
			v.Options = strings.TrimSpace(v.Options + " " + option)
		}
		rest = rest[n:]
	}
	v.Device = c.realInterface(device)
	return v, true
}
