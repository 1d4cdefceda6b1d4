package vrrp

import (
	"cmp"
	"math"
	"strconv"
	"strings"
	"time"

	"saru/internal/checkd/loader/keepalived"
	"saru/internal/checkd/settings"
)

// The priorities of RFC 5798 that have a meaning of their own.
const (
	DefaultPriority = 100
	// OwnerPriority always preempts, and no tracker lowers it.
	OwnerPriority = 255
)

// A Group is a vrrp_sync_group, or a vrrp_instance that is in none.
type Group struct {
	At          settings.FileLine
	Name        string
	IsSyncGroup bool
	Instances   []*Instance
	// Trackers and Notifications include those of the instances.
	Trackers      []Tracker
	Notifications []Notification
	// Mail is nil unless the roles of the group or of one of its instances are mailed.
	Mail *RoleMail
}

// An Instance is a vrrp_instance.
type Instance struct {
	At        settings.FileLine
	Name      string
	Interface string
	// VirtualInterface is the interface that use_vmac or use_ipvlan made, or "".
	VirtualInterface string
	DontTrackPrimary bool

	// State is "MASTER", "BACKUP" or "".
	State    string
	Priority int
	// HealthyPriority includes the weights of the instance's trackers while all of them pass.
	HealthyPriority int
	// NoPreempt and PreemptDelay are zero where keepalived clears them.
	NoPreempt    bool
	PreemptDelay time.Duration
	AcceptMode   AcceptMode
	// AfterSplit is notify_master_rx_lower_pri. It has no words if the instance lacks that.
	AfterSplit Command

	weightSum          int
	advertInterval     time.Duration
	downTimerAdverts   int
	isVersion3         bool
	routerID           string
	authType, password string
	unicastSource      string
	unicastPeers       []string

	Addresses, ExcludedAddresses, Routes, Rules []Line
}

// An AcceptMode says whether the MASTER's own ports answered at an instance's addresses.
type AcceptMode int

// The modes.
const (
	Accepts AcceptMode = iota
	// AcceptsAsOwner would be Drops with any other priority than 255.
	AcceptsAsOwner
	Drops
	// MayDrop is Drops beside vrrp_iptables. The rules then stand in the operator's own chains, and early
	// versions of keepalived added none if the keyword had no value.
	MayDrop
)

// MasterDownInterval returns how long a backup of that priority waits for an advert before it becomes
// MASTER. The skew is a part of a second in RFC 3768, and a part of the advert interval in RFC 5798.
func (in *Instance) MasterDownInterval(priority int) time.Duration {
	fullSkew := time.Second
	if in.isVersion3 {
		fullSkew = in.advertInterval
	}
	return time.Duration(in.downTimerAdverts)*in.advertInterval + fullSkew*time.Duration(256-priority)/256
}

// A Line is one line of a block such as virtual_ipaddress.
type Line struct {
	At    settings.FileLine
	Words []string
}

// A groupReader reads the instances and sync groups. Like keepalived it takes any file: it makes
// a remark on a wrong value, and goes on with the default.
type groupReader struct {
	*settings.Report
	root *keepalived.Statement
	// globalByName has the last statement of each name in global_defs.
	globalByName map[string]*keepalived.Statement
	// definitions has the blocks such as vrrp_script that have been read so far.
	definitions map[trackerName]Tracker
	// recipients has the addresses of all blocks notification_email.
	recipients []string
}

func newGroupReader(root *keepalived.Statement, report *settings.Report) *groupReader {
	r := &groupReader{Report: report, root: root, globalByName: map[string]*keepalived.Statement{}, definitions: map[trackerName]Tracker{}}
	for _, n := range root.ChildrenNamed("global_defs") {
		r.recipients = append(r.recipients, keepalived.ReadRecipients(n)...)
		for _, child := range n.Children {
			r.globalByName[child.Name] = child
		}
	}
	return r
}

// readGroups returns the groups in the order of their first instances.
func (r *groupReader) readGroups() (groups []*Group) {
	var instances []*Group
	syncGroupOf, isDefined := map[string]*Group{}, map[[2]string]bool{}
	syncBlocks := map[*Group]*keepalived.Statement{}
	// The order matters, because keepalived knows only the trackers that are defined above.
	for _, n := range r.root.Children {
		if n.Name != "vrrp_instance" && n.Name != "vrrp_sync_group" {
			r.readTrackerDefinition(n)
			continue
		}
		id := [2]string{n.Name, n.Arg(0)}
		if len(n.Args) != 1 || isDefined[id] {
			r.Remarkf(n.At, "%s is not taken: keepalived ignored it too, because it needs one name of its own", n.Name)
			continue
		}
		isDefined[id] = true
		g := &Group{At: n.At, Name: n.Arg(0), IsSyncGroup: n.Name == "vrrp_sync_group", Trackers: r.readTrackers(n)}
		g.Notifications = r.readNotifications(n)
		g.Mail = r.readRoleMail(n)
		if !g.IsSyncGroup {
			g.Instances, instances = []*Instance{r.readInstance(n)}, append(instances, g)
			continue
		}
		syncBlocks[g] = n
		for _, line := range readLines(n, "group") {
			for _, name := range line.Words {
				syncGroupOf[name] = cmp.Or(syncGroupOf[name], g)
			}
		}
	}
	for _, member := range instances {
		g := syncGroupOf[member.Name]
		keepsWeights := g == nil || syncBlocks[g].LastChild("sync_group_tracking_weight", "global_tracking") != nil
		member.markIgnoredWeights(keepsWeights)
		member.Instances[0].AddWeight(member.sumWeights())
		if g == nil {
			groups = append(groups, member)
			continue
		}
		if len(g.Instances) == 0 {
			groups = append(groups, g)
		}
		if member.Instances[0].Priority == OwnerPriority {
			g.clearOwnWeights()
		}
		g.Instances, g.Trackers = append(g.Instances, member.Instances...), append(g.Trackers, member.Trackers...)
		g.Notifications = append(g.Notifications, member.Notifications...)
		g.Mail = cmp.Or(g.Mail, member.Mail)
	}
	return groups
}

func (r *groupReader) readInstance(n *keepalived.Statement) *Instance {
	in := &Instance{
		At: n.At, Name: n.Arg(0), Interface: cmp.Or(n.LastChild("interface").Arg(0), r.globalByName["default_interface"].Arg(0)),
		Addresses: readLines(n, "virtual_ipaddress"), ExcludedAddresses: readLines(n, "virtual_ipaddress_excluded"),
		Routes: readLines(n, "virtual_routes"), Rules: readLines(n, "virtual_rules"),
	}
	if virtual := n.LastChild("use_vmac", "use_ipvlan"); virtual != nil {
		in.VirtualInterface = cmp.Or(virtual.Arg(0), "vrrp."+n.LastChild("virtual_router_id").Arg(0))
	}
	in.DontTrackPrimary = n.LastChild("dont_track_primary") != nil
	for _, state := range n.ChildrenNamed("state") {
		switch word := state.Arg(0); {
		case word != "MASTER" && word != "BACKUP":
			in.State = cmp.Or(in.State, "BACKUP")
			if !r.remarkOnMissingValue(state) {
				r.Detailf(state.At, "state %q is unknown, and counts as BACKUP, as in keepalived", word)
			}
		case in.State != "MASTER":
			in.State = word
		}
	}
	in.Priority = DefaultPriority
	if priority := n.LastChild("priority"); priority != nil {
		in.Priority = r.readInt(priority, 0, 1, OwnerPriority, DefaultPriority)
	} else if in.State == "MASTER" {
		in.Priority = OwnerPriority
	}
	if call := n.LastChild("notify_master_rx_lower_pri"); call != nil {
		in.AfterSplit, _ = r.readCommand(call)
	}
	r.readPreemption(n, in)
	r.readAdvertTiming(n, in)
	in.AcceptMode = r.readAcceptMode(n, in)
	return in
}

// readAcceptMode follows vrrp_complete_instance and vrrp_handle_accept_mode in keepalived's vrrp.c.
func (r *groupReader) readAcceptMode(n *keepalived.Statement, in *Instance) AcceptMode {
	drops := r.isStrict(n)
	switch flag := n.LastChild("accept", "no_accept"); {
	case flag == nil:
	case flag.Name == "no_accept":
		drops = true
	// Strict mode overrules the keyword in version 2, which has no accept mode.
	case in.isVersion3:
		drops = false
	}
	switch {
	case !drops:
		return Accepts
	case in.Priority == OwnerPriority:
		return AcceptsAsOwner
	case r.globalByName["vrrp_iptables"] != nil:
		return MayDrop
	}
	return Drops
}

// readAdvertTiming reads the statements on which MasterDownInterval and FindMismatch depend.
func (r *groupReader) readAdvertTiming(n *keepalived.Statement, in *Instance) {
	in.advertInterval = cmp.Or(r.readDelay(n.LastChild("advert_int")), time.Second)
	in.downTimerAdverts = r.readInt(cmp.Or(n.LastChild("down_timer_adverts"), r.globalByName["vrrp_down_timer_adverts"]), 0, 1, 100, 3)
	isIPv6 := len(in.Addresses) > 0 && strings.Contains(in.Addresses[0].Words[0], ":")
	in.isVersion3 = isIPv6 || cmp.Or(n.LastChild("version"), r.globalByName["vrrp_version"]).Arg(0) == "3"
	if !in.isVersion3 {
		// An advert of version 2 has whole seconds, so vrrp_complete_instance rounds the interval.
		in.advertInterval = max(in.advertInterval.Round(time.Second), time.Second)
	}
	in.routerID = n.LastChild("virtual_router_id").Arg(0)
	r.readAuthentication(n, in)
	in.readUnicastAddrs(n)
}

// readPreemption follows vrrp_complete_instance in keepalived's vrrp.c.
func (r *groupReader) readPreemption(n *keepalived.Statement, in *Instance) {
	isStrict := r.isStrict(n)
	startsAsMaster := in.State == "MASTER" && !isStrict || in.Priority == OwnerPriority
	if flag := n.LastChild("preempt", "nopreempt"); flag != nil && flag.Name == "nopreempt" {
		in.NoPreempt = !startsAsMaster
		if startsAsMaster {
			r.Remarkf(flag.At, "nopreempt is not taken: keepalived ignored it too, on a director that starts as MASTER; to keep an address where it is, set share.failback = false")
		}
	}
	if delay := n.LastChild("preempt_delay"); delay != nil {
		in.PreemptDelay = r.readDelay(delay)
		if in.PreemptDelay > 0 && (startsAsMaster || isStrict || in.NoPreempt) {
			in.PreemptDelay = 0
			r.Remarkf(delay.At, "preempt_delay is not taken: keepalived ignored it too, beside state MASTER, nopreempt or vrrp_strict")
		}
	}
}

// readLines returns the lines of all blocks in n that have the name.
func readLines(n *keepalived.Statement, name string) (lines []Line) {
	for _, block := range n.ChildrenNamed(name) {
		for _, c := range block.Children {
			lines = append(lines, Line{c.At, append([]string{c.Name}, c.Args...)})
		}
	}
	return lines
}

// remarkOnMissingValue reports whether n has no argument. keepalived exits at such a statement, so
// the file is not the one that runs.
func (r *groupReader) remarkOnMissingValue(n *keepalived.Statement) bool {
	if len(n.Args) == 0 {
		r.Remarkf(n.At, "%s lacks a value and is not taken; keepalived 2.2 refuses such a file, so check that this is the one in use", n.Name)
	}
	return len(n.Args) == 0
}

// readInt returns argument i of n, or otherwise if n is missing or the number is wrong.
func (r *groupReader) readInt(n *keepalived.Statement, i, least, most, otherwise int) int {
	if n == nil || r.remarkOnMissingValue(n) {
		return otherwise
	}
	// keepalived uses the digits before a unit or a decimal point, as in "2s".
	text := n.Arg(i)
	if end := strings.IndexFunc(text, func(c rune) bool { return !strings.ContainsRune("+-0123456789", c) }); end >= 0 {
		text = text[:end]
	}
	value, err := strconv.Atoi(text)
	if err != nil || value < least || value > most {
		value = otherwise
	}
	if strings.TrimPrefix(n.Arg(i), "+") != strconv.Itoa(value) {
		r.Remarkf(n.At, "%s: %q is not a whole number from %d to %d, so %d is used", n.Name, n.Arg(i), least, most, value)
	}
	return value
}

// readDelay returns the seconds in n, or 0.
func (r *groupReader) readDelay(n *keepalived.Statement) time.Duration {
	const maxSeconds = 3600
	if n == nil {
		return 0
	}
	seconds, err := strconv.ParseFloat(strings.TrimSuffix(n.Arg(0), "s"), 64)
	if err != nil || math.IsNaN(seconds) || seconds < 0 || seconds > maxSeconds {
		r.Remarkf(n.At, "%s is not taken: %q is not a number of seconds from 0 to %d", n.Name, n.Arg(0), maxSeconds)
		return 0
	}
	return time.Duration(seconds * float64(time.Second)).Round(time.Millisecond)
}

// A RoleMail says where the roles of an instance or a sync group are mailed.
type RoleMail struct {
	Recipients     []string
	Server, Sender string
}

// readRoleMail returns nil unless keepalived mails the roles of an instance or a sync group. The
// most specific smtp_alert decides.
func (r *groupReader) readRoleMail(n *keepalived.Statement) *RoleMail {
	alert := cmp.Or(n.LastChild("smtp_alert"), r.globalByName["smtp_alert_vrrp"], r.globalByName["smtp_alert"])
	server := r.globalByName["smtp_server"]
	if alert == nil || alert.IsOff() || server.Arg(0) == "" || len(r.recipients) == 0 {
		return nil
	}
	return &RoleMail{
		Recipients: r.recipients,
		Server:     keepalived.JoinHostPort(server.Arg(0), server.Arg(1)),
		Sender:     r.globalByName["notification_email_from"].Arg(0),
	}
}
