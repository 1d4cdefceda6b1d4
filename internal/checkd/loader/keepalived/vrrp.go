package keepalived

import (
	"cmp"
	"slices"

	"saru/internal/checkd/settings"
)

// VRRP is the part of a keepalived.conf that saru and syncd replace. Its values are as
// they were written.
type VRRP struct {
	Addresses []VirtualAddress
	// Peers are those of unicast VRRP. They may include this director.
	Peers     []string
	NoPreempt bool
	Scripts   []NotifyScripts
	// SyncDaemon has no Interface if there is no sync daemon.
	SyncDaemon SyncDaemon

	// peersInterface is the interface of Peers.
	peersInterface string
}

// A VirtualAddress is a virtual address, perhaps with a prefix length.
type VirtualAddress struct {
	At              settings.FileLine
	Text, Interface string
}

// A SyncDaemon is the statement lvs_sync_daemon.
type SyncDaemon struct{ Interface, ID, MulticastGroup, Port string }

// ReadVRRP returns the VRRP instances of a file, merged, and remarks on the statements
// that the operator must replace. It leaves syntax errors to Read.
func ReadVRRP(name string, text []byte, id string, files Files, report *settings.Report) (v VRRP) {
	root := parseFile(name, text, id, files, new(settings.Report))
	if root == nil {
		return v
	}
	routerIDs := map[string]string{}
	for _, n := range root.childrenNamed("vrrp_instance") {
		v.addInstance(n)
		v.addUnicastPeers(n, report)
		routerIDs[n.arg(0)] = n.lastChild("virtual_router_id").arg(0)
	}
	for _, globals := range root.childrenNamed("global_defs") {
		// keepalived.conf(5): INTERFACE [[inst] INSTANCE] [id ID] [port PORT] [group ADDRESS]
		if n := globals.lastChild("lvs_sync_daemon"); n != nil {
			id := cmp.Or(n.argAfter("id"), routerIDs[cmp.Or(n.argAfter("inst"), n.arg(1))])
			v.SyncDaemon = SyncDaemon{n.arg(0), id, n.argAfter("group"), n.argAfter("port")}
		}
	}
	v.Scripts = readScripts(root)
	return v
}

func (v *VRRP) addInstance(n *statement) {
	for _, list := range n.childrenNamed("virtual_ipaddress", "virtual_ipaddress_excluded") {
		for _, a := range list.children {
			v.Addresses = append(v.Addresses, VirtualAddress{a.at, a.name, cmp.Or(a.argAfter("dev"), n.lastChild("interface").arg(0))})
		}
	}
	if old := n.lastChild("lvs_sync_daemon_interface"); old != nil {
		v.SyncDaemon = SyncDaemon{Interface: old.arg(0), ID: n.lastChild("virtual_router_id").arg(0)}
	}
	v.NoPreempt = v.NoPreempt || n.lastChild("nopreempt") != nil
}

// addUnicastPeers takes the peers of only one interface, so that no director counts twice.
func (v *VRRP) addUnicastPeers(n *statement, report *settings.Report) {
	device := n.lastChild("interface").arg(0)
	for _, list := range n.childrenNamed("unicast_peer") {
		if len(v.Peers) > 0 && device != v.peersInterface {
			report.Remarkf(list.at, "unicast_peer is not taken on a second interface: if these are further directors, name all with --peers")
			continue
		}
		v.peersInterface = device
		for _, peer := range list.children {
			v.Peers = append(v.Peers, peer.name)
		}
		if own := n.lastChild("unicast_src_ip"); own != nil && len(list.children) > 0 {
			v.Peers = append(v.Peers, own.arg(0))
		}
	}
}

// argAfter returns the argument that follows the given one, or "".
func (n *statement) argAfter(name string) string {
	if i := slices.Index(n.args, name); i >= 0 {
		return n.arg(i + 1)
	}
	return ""
}

var notifyKeywords = []string{"notify", "notify_master", "notify_backup", "notify_fault", "notify_stop"}

// NotifyScripts are the notify scripts of a VRRP instance or a sync group.
type NotifyScripts struct {
	InstanceOrGroupName string
	IsSyncGroup         bool
	// Addresses are those of the instance, or of the group's instances.
	Addresses []VirtualAddress
	Calls     []NotifyCall
}

// A NotifyCall is one statement such as notify_master.
type NotifyCall struct {
	At                     settings.FileLine
	Keyword, Command, User string
}

// readScripts returns the sync groups' scripts, then the instances'.
func readScripts(root *statement) (all []NotifyScripts) {
	r := reader{globalDefs: new(statement)}
	for _, n := range root.childrenNamed("global_defs") {
		r.globalDefs.children = append(r.globalDefs.children, n.children...)
	}
	instances := root.childrenNamed("vrrp_instance")
	for _, n := range append(root.childrenNamed("vrrp_sync_group"), instances...) {
		s := NotifyScripts{InstanceOrGroupName: n.arg(0), IsSyncGroup: n.name == "vrrp_sync_group"}
		for _, keyword := range notifyKeywords {
			if call := n.firstChild(keyword); call.arg(0) != "" {
				s.Calls = append(s.Calls, NotifyCall{call.at, keyword, call.arg(0), r.readUser(call, 1)})
			}
		}
		if len(s.Calls) == 0 {
			continue
		}
		var members VRRP
		for _, instance := range instances {
			if instance == n || n.lastChild("group").hasWord(instance.arg(0)) {
				members.addInstance(instance)
			}
		}
		s.Addresses = members.Addresses
		all = append(all, s)
	}
	return all
}

// hasWord reports whether a block has the word on any of its lines.
func (n *statement) hasWord(word string) bool {
	return n != nil && slices.ContainsFunc(n.children, func(c *statement) bool { return c.name == word || slices.Contains(c.args, word) })
}
