package setup

import (
	"cmp"
	"fmt"
	"slices"

	"saru/internal/checkd/loader/keepalived"
)

// These limits keep a conversion quick. No larger file fits into one cluster in practice.
const (
	maxNetworkLines = 16 << 10
	maxVRRPParts    = 4 << 10
)

// A vrrpConverter turns keepalived's instances and sync groups into failover groups.
type vrrpConverter struct {
	*importedConfig
	machine *Machine
	vrrp    keepalived.VRRP
	// parentOf maps the interfaces that keepalived made to those below them.
	parentOf map[string]string
	// stopsKeepalived has the names of the check scripts that forced a failover in that way.
	stopsKeepalived map[string]bool
	// These describe the leading instances of all groups.
	lowestPriority, highestPriority int
	hasMaster                       bool
}

func (ic *importedConfig) convertVRRP(m *Machine, vrrp keepalived.VRRP) {
	c := &vrrpConverter{importedConfig: ic, machine: m, vrrp: vrrp, parentOf: map[string]string{}, stopsKeepalived: map[string]bool{}, lowestPriority: keepalived.OwnerPriority}
	ic.peers, ic.syncDaemon = vrrp.Peers, vrrp.SyncDaemon
	lines, parts := 0, 0
	for _, from := range vrrp.Groups {
		leader := findLeadingInstance(from)
		c.lowestPriority, c.highestPriority = min(c.lowestPriority, leader.Priority), max(c.highestPriority, leader.Priority)
		c.hasMaster = c.hasMaster || isMaster(leader)
		parts += len(from.Instances) + len(from.Trackers) + len(from.Notifications)
		for _, in := range from.Instances {
			lines += len(in.Addresses) + len(in.ExcludedAddresses) + len(in.Routes) + len(in.Rules)
			if in.VirtualInterface != "" {
				c.parentOf[in.VirtualInterface] = in.Interface
			}
		}
		if lines > maxNetworkLines || parts > maxVRRPParts {
			ic.Errorf(from.At, "the file has more than %d addresses, routes and rules, or more than %d instances, trackers and scripts; divide it between clusters", maxNetworkLines, maxVRRPParts)
			return
		}
	}
	for _, from := range vrrp.Groups {
		c.convertGroup(from)
	}
}

func (c *vrrpConverter) convertGroup(from *keepalived.Group) {
	g := &failoverGroup{at: from.At, name: "vrrp_instance " + from.Name, device: from.Instances[0].Interface}
	if from.IsSyncGroup {
		g.name = "vrrp_sync_group " + from.Name
	}
	var links []keepalived.Tracker
	for _, in := range from.Instances {
		links = append(links, c.convertNetwork(in, g)...)
	}
	awaitsRepair := c.convertNotifications(from, g)
	if len(g.addrs)+len(g.routes)+len(g.rules)+len(g.scripts) == 0 && !awaitsRepair {
		c.Remarkf(g.at, "%s is not taken: it has no address, route or notify script", g.name)
		return
	}
	leader := findLeadingInstance(from)
	c.convertPreference(leader, g)
	c.convertTrackers(from.Trackers, links, leader, g)
	c.noteVRRPTolerance(g, from.Instances)
	c.addGroup(g)
}

// findLeadingInstance returns the instance whose state and priority stand for its group.
func findLeadingInstance(g *keepalived.Group) *keepalived.Instance {
	return g.Instances[max(0, slices.IndexFunc(g.Instances, isMaster))]
}

func isMaster(in *keepalived.Instance) bool {
	return in.State == "MASTER" || in.Priority == keepalived.OwnerPriority
}

// convertPreference decides whether this director is the preferred one. keepalived compared the
// priorities, but we have only this director's, so the choice is an assumption unless the state
// and the address's present place agree.
func (c *vrrpConverter) convertPreference(in *keepalived.Instance, g *failoverGroup) {
	g.noFailback, g.failbackDelay = in.NoPreempt, in.PreemptDelay
	lowest, highest := c.lowestPriority, c.highestPriority
	holds := slices.ContainsFunc(c.machine.addresses, func(a interfaceAddr) bool { return containsAddr(g.addrs, a.Addr()) })
	// Machine lists no link-local addresses, so their absence shows nothing.
	standsBy := !holds && c.machine.runsKeepalived && slices.ContainsFunc(g.addrs, virtualAddr.IsGlobalUnicast)
	// nopreempt and preempt_delay need state BACKUP on all directors.
	isPlainBackup := in.State == "BACKUP" && !in.NoPreempt && in.PreemptDelay == 0
	byPriority := fmt.Sprintf("its priority is %d", in.Priority)

	var because string
	switch {
	case in.Priority == keepalived.OwnerPriority, isMaster(in) && holds:
		g.ownRank = rankFirst
	case holds:
		g.ownRank, because = rankFirst, "it has the address now"
	case isPlainBackup && standsBy:
		g.ownRank = rankLast
	case standsBy:
		g.ownRank, because = rankLast, "keepalived runs here without the address"
	// Both files of a pair often have the same state.
	case isMaster(in):
		g.ownRank, because = rankFirst, fmt.Sprintf("its state is MASTER, which is right if the others' priorities are below %d", in.Priority)
	case isPlainBackup && c.hasMaster:
		g.ownRank = rankLast
	case lowest < highest:
		g.ownRank, because = rankIf(in.Priority == highest), byPriority+", and another instance's is not"
	case isPlainBackup:
		g.ownRank, because = rankLast, fmt.Sprintf("this one's state is BACKUP, which is right if another's priority is above %d", in.Priority)
	// Both priorities may be above the default, so this is too weak for a file without a state.
	case in.State != "" && in.Priority != keepalived.DefaultPriority:
		g.ownRank, because = rankIf(in.Priority > keepalived.DefaultPriority), byPriority
	}
	g.preferenceRemark = locatedText{in.At, describePreference(g.ownerChoice, because, in.Priority)}
}

func rankIf(isFirst bool) rank {
	if isFirst {
		return rankFirst
	}
	return rankLast
}

// describePreference returns the remark on a choice, or "" if the choice is plain. because is
// the evidence for an assumed rank, and priority is this director's.
func describePreference(o ownerChoice, because string, priority int) string {
	var text string
	switch {
	case o.ownRank == rankUnknown && o.noFailback:
		return "no director is preferred: this file does not show whose priority is higher, and with nopreempt that matters only at a common start"
	case o.ownRank == rankUnknown:
		text = taskPrefix + "no director is preferred, because this file does not show whose priority is higher; name it with --prefer"
	case because != "" && o.ownRank == rankFirst:
		text = "it is assumed that this director is the preferred one, because " + because + "; if not, use --prefer"
	case because != "":
		text = "it is assumed that another director is the preferred one, because " + because + "; if not, use --prefer"
	}
	if o.failbackDelay > 0 {
		text = cmp.Or(text, "the preferred director waits as before") + "; preempt_delay has become share.failback_delay"
	}
	// keepalived preempts only with a higher priority, even in state MASTER, and many pairs have equal ones.
	if o.ownRank != rankUnknown && !o.noFailback && priority != keepalived.OwnerPriority {
		text = cmp.Or(text, "the preferred director takes the addresses back when it returns") +
			fmt.Sprintf("; if another has priority %d too, keepalived left the addresses where they were, and for that set share.failback = false", priority)
	}
	return text
}
