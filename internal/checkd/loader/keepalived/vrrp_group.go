package keepalived

import (
	"cmp"
	"math"
	"strconv"
	"strings"
	"time"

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
	root *statement
	// globalByName has the last statement of each name in global_defs.
	globalByName map[string]*statement
	// definitions has the blocks such as vrrp_script that have been read so far.
	definitions map[trackerName]Tracker
	// recipients has the addresses of all blocks notification_email.
	recipients []string
}

func newGroupReader(root *statement, report *settings.Report) *groupReader {
	r := &groupReader{Report: report, root: root, globalByName: map[string]*statement{}, definitions: map[trackerName]Tracker{}}
	for _, n := range root.childrenNamed("global_defs") {
		r.recipients = append(r.recipients, readRecipients(n)...)
		for _, child := range n.children {
			r.globalByName[child.name] = child
		}
	}
	return r
}

// readGroups returns the groups in the order of their first instances.
func (r *groupReader) readGroups() (groups []*Group) {
	var instances []*Group
	syncGroupOf, isDefined := map[string]*Group{}, map[[2]string]bool{}
	syncBlocks := map[*Group]*statement{}
	// The order matters, because keepalived knows only the trackers that are defined above.
	for _, n := range r.root.children {
		if n.name != "vrrp_instance" && n.name != "vrrp_sync_group" {
			r.readTrackerDefinition(n)
			continue
		}
		id := [2]string{n.name, n.arg(0)}
		if len(n.args) != 1 || isDefined[id] {
			r.Remarkf(n.at, "%s is not taken: keepalived ignored it too, because it needs one name of its own", n.name)
			continue
		}
		isDefined[id] = true
		g := &Group{At: n.at, Name: n.arg(0), IsSyncGroup: n.name == "vrrp_sync_group", Trackers: r.readTrackers(n)}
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
		keepsWeights := g == nil || syncBlocks[g].lastChild("sync_group_tracking_weight", "global_tracking") != nil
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

func (r *groupReader) readInstance(n *statement) *Instance {
	in := &Instance{
		At: n.at, Name: n.arg(0), Interface: cmp.Or(n.lastChild("interface").arg(0), r.globalByName["default_interface"].arg(0)),
		Addresses: readLines(n, "virtual_ipaddress"), ExcludedAddresses: readLines(n, "virtual_ipaddress_excluded"),
		Routes: readLines(n, "virtual_routes"), Rules: readLines(n, "virtual_rules"),
	}
	if virtual := n.lastChild("use_vmac", "use_ipvlan"); virtual != nil {
		in.VirtualInterface = cmp.Or(virtual.arg(0), "vrrp."+n.lastChild("virtual_router_id").arg(0))
	}
	in.DontTrackPrimary = n.lastChild("dont_track_primary") != nil
	for _, state := range n.childrenNamed("state") {
		switch word := state.arg(0); {
		case word != "MASTER" && word != "BACKUP":
			in.State = cmp.Or(in.State, "BACKUP")
			if !r.remarkOnMissingValue(state) {
				r.Detailf(state.at, "state %q is unknown, and counts as BACKUP, as in keepalived", word)
			}
		case in.State != "MASTER":
			in.State = word
		}
	}
	in.Priority = DefaultPriority
	if priority := n.lastChild("priority"); priority != nil {
		in.Priority = r.readInt(priority, 0, 1, OwnerPriority, DefaultPriority)
	} else if in.State == "MASTER" {
		in.Priority = OwnerPriority
	}
	if call := n.lastChild("notify_master_rx_lower_pri"); call != nil {
		in.AfterSplit, _ = r.readCommand(call)
	}
	r.readPreemption(n, in)
	r.readAdvertTiming(n, in)
	return in
}

// readAdvertTiming reads the statements on which MasterDownInterval and FindMismatch depend.
func (r *groupReader) readAdvertTiming(n *statement, in *Instance) {
	in.advertInterval = cmp.Or(r.readDelay(n.lastChild("advert_int")), time.Second)
	in.downTimerAdverts = r.readInt(cmp.Or(n.lastChild("down_timer_adverts"), r.globalByName["vrrp_down_timer_adverts"]), 0, 1, 100, 3)
	isIPv6 := len(in.Addresses) > 0 && strings.Contains(in.Addresses[0].Words[0], ":")
	in.isVersion3 = isIPv6 || cmp.Or(n.lastChild("version"), r.globalByName["vrrp_version"]).arg(0) == "3"
	if !in.isVersion3 {
		// An advert of version 2 has whole seconds, so vrrp_complete_instance rounds the interval.
		in.advertInterval = max(in.advertInterval.Round(time.Second), time.Second)
	}
	in.routerID = n.lastChild("virtual_router_id").arg(0)
	r.readAuthentication(n, in)
	in.readUnicastAddrs(n)
}

// FindMismatch returns the keyword because of which in drops the adverts of other, or "".
func (in *Instance) FindMismatch(other *Instance) string {
	switch {
	case in.routerID != other.routerID:
		return "virtual_router_id"
	case in.isVersion3 != other.isVersion3:
		return "version"
	case !in.isVersion3 && in.advertInterval != other.advertInterval:
		return "advert_int"
	case in.authType != other.authType:
		return "auth_type"
	case in.password != other.password:
		return "auth_pass"
	}
	return ""
}

// readPreemption follows vrrp_complete_instance in keepalived's vrrp.c.
func (r *groupReader) readPreemption(n *statement, in *Instance) {
	isStrict := r.isStrict(n)
	startsAsMaster := in.State == "MASTER" && !isStrict || in.Priority == OwnerPriority
	if flag := n.lastChild("preempt", "nopreempt"); flag != nil && flag.name == "nopreempt" {
		in.NoPreempt = !startsAsMaster
		if startsAsMaster {
			r.Remarkf(flag.at, "nopreempt is not taken: keepalived ignored it too, on a director that starts as MASTER; to keep an address where it is, set share.failback = false")
		}
	}
	if delay := n.lastChild("preempt_delay"); delay != nil {
		in.PreemptDelay = r.readDelay(delay)
		if in.PreemptDelay > 0 && (startsAsMaster || isStrict || in.NoPreempt) {
			in.PreemptDelay = 0
			r.Remarkf(delay.at, "preempt_delay is not taken: keepalived ignored it too, beside state MASTER, nopreempt or vrrp_strict")
		}
	}
}

// readLines returns the lines of all blocks in n that have the name.
func readLines(n *statement, name string) (lines []Line) {
	for _, block := range n.childrenNamed(name) {
		for _, c := range block.children {
			lines = append(lines, Line{c.at, append([]string{c.name}, c.args...)})
		}
	}
	return lines
}

// remarkOnMissingValue reports whether n has no argument. keepalived exits at such a statement, so
// the file is not the one that runs.
func (r *groupReader) remarkOnMissingValue(n *statement) bool {
	if len(n.args) == 0 {
		r.Remarkf(n.at, "%s lacks a value and is not taken; keepalived 2.2 refuses such a file, so check that this is the one in use", n.name)
	}
	return len(n.args) == 0
}

// readInt returns argument i of n, or otherwise if n is missing or the number is wrong.
func (r *groupReader) readInt(n *statement, i, least, most, otherwise int) int {
	if n == nil || r.remarkOnMissingValue(n) {
		return otherwise
	}
	// keepalived uses the digits before a unit or a decimal point, as in "2s".
	text := n.arg(i)
	if end := strings.IndexFunc(text, func(c rune) bool { return !strings.ContainsRune("+-0123456789", c) }); end >= 0 {
		text = text[:end]
	}
	value, err := strconv.Atoi(text)
	if err != nil || value < least || value > most {
		value = otherwise
	}
	if strings.TrimPrefix(n.arg(i), "+") != strconv.Itoa(value) {
		r.Remarkf(n.at, "%s: %q is not a whole number from %d to %d, so %d is used", n.name, n.arg(i), least, most, value)
	}
	return value
}

// readDelay returns the seconds in n, or 0.
func (r *groupReader) readDelay(n *statement) time.Duration {
	const maxSeconds = 3600
	if n == nil {
		return 0
	}
	seconds, err := strconv.ParseFloat(strings.TrimSuffix(n.arg(0), "s"), 64)
	if err != nil || math.IsNaN(seconds) || seconds < 0 || seconds > maxSeconds {
		r.Remarkf(n.at, "%s is not taken: %q is not a number of seconds from 0 to %d", n.name, n.arg(0), maxSeconds)
		return 0
	}
	return time.Duration(seconds * float64(time.Second)).Round(time.Millisecond)
}
