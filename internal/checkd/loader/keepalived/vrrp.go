package keepalived

import (
	"cmp"
	"slices"
	"strings"

	"saru/internal/checkd/settings"
)

// VRRP is the part of a keepalived.conf that saru and syncd replace. Its values are as
// they were written.
type VRRP struct {
	Addresses []Address
	Peers     []string // of unicast VRRP, perhaps with this director
	NoPreempt bool
	Scripts   []Scripts
	Sync      SyncDaemon // without an interface if there is none

	peersOn string // the interface of Peers
}

// An Address is a virtual address, perhaps with a prefix length.
type Address struct {
	At              settings.Place
	Text, Interface string
}

// A SyncDaemon is the statement lvs_sync_daemon.
type SyncDaemon struct{ Interface, ID, Group, Port string }

// ReadVRRP returns the VRRP instances of a file, merged, and remarks on the statements
// that the operator must replace. It leaves syntax errors to Read.
func ReadVRRP(name string, text []byte, id string, files Files, report *settings.Report) (v VRRP) {
	root := new(node)
	p := preprocessor{tree: &tree{new(settings.Report), root}, id: id, files: files, parameters: map[string]string{"_INSTANCE": id}}
	p.file(name, text, 0)
	routerIDs := map[string]string{}
	for _, n := range root.all("vrrp_instance") {
		v.instance(n)
		v.unicast(n, report)
		routerIDs[n.arg(0)] = n.get("virtual_router_id").arg(0)
	}
	for _, globals := range root.all("global_defs") {
		// keepalived.conf(5): INTERFACE [[inst] INSTANCE] [id ID] [port PORT] [group ADDRESS]
		if n := globals.get("lvs_sync_daemon"); n != nil {
			id := cmp.Or(n.option("id"), routerIDs[cmp.Or(n.option("inst"), n.arg(1))])
			v.Sync = SyncDaemon{n.arg(0), id, n.option("group"), n.option("port")}
		}
	}
	for _, n := range root.all("vrrp_instance", "vrrp_sync_group", "global_defs") {
		remarkOnEffects(n, report)
	}
	remarkOnEffects(root, report)
	v.Scripts = readScripts(root)
	return v
}

func (v *VRRP) instance(n *node) {
	for _, list := range n.all("virtual_ipaddress", "virtual_ipaddress_excluded") {
		for _, a := range list.children {
			v.Addresses = append(v.Addresses, Address{a.at, a.name, cmp.Or(a.option("dev"), n.get("interface").arg(0))})
		}
	}
	if old := n.get("lvs_sync_daemon_interface"); old != nil {
		v.Sync = SyncDaemon{Interface: old.arg(0), ID: n.get("virtual_router_id").arg(0)}
	}
	v.NoPreempt = v.NoPreempt || n.get("nopreempt") != nil
}

// unicast takes the peers of one interface, so that no director counts twice.
func (v *VRRP) unicast(n *node, report *settings.Report) {
	device := n.get("interface").arg(0)
	for _, list := range n.all("unicast_peer") {
		if len(v.Peers) > 0 && device != v.peersOn {
			report.Remarkf(list.at, "unicast_peer is not taken on a second interface: if these are further directors, name all with --peers")
			continue
		}
		v.peersOn = device
		for _, peer := range list.children {
			v.Peers = append(v.Peers, peer.name)
		}
		if own := n.get("unicast_src_ip"); own != nil && len(list.children) > 0 {
			v.Peers = append(v.Peers, own.arg(0))
		}
	}
}

// remarkOnEffects names the statements that do more than tune VRRP.
func remarkOnEffects(parent *node, report *settings.Report) {
	for _, n := range parent.children {
		switch kind, _, _ := strings.Cut(n.name, "_"); {
		case slices.Contains(scriptKeywords, n.name): // see readScripts
		case kind == "notify", strings.HasPrefix(n.name, "vrrp_notify_fifo"), n.name == "smtp_alert":
			report.Remarkf(n.at, "%s is not taken: use [notify] in saru.toml", n.name)
		case kind == "track" && parent.block:
			report.Remarkf(n.at, "%s is not taken: the directors probe each other's services instead", n.name)
		case n.name == "net_namespace", n.name == "startup_script", n.name == "shutdown_script":
			report.Remarkf(n.at, "%s is not taken: move it to the daemons' units", n.name)
		case kind == "static", n.name == "virtual_routes", n.name == "virtual_rules":
			report.Remarkf(n.at, "%s is not taken: move it to each director's network configuration", n.name)
		}
	}
}

// option returns the argument that follows the given one, or "".
func (n *node) option(name string) string {
	if i := slices.Index(n.args, name); i >= 0 {
		return n.arg(i + 1)
	}
	return ""
}
