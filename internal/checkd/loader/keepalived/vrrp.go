package keepalived

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"saru/internal/checkd/settings"
)

// VRRP is the part of a keepalived.conf that saru and syncd replace, as keepalived 2.2.7
// understands it.
type VRRP struct {
	Groups []*Group
	// Peers are those of unicast VRRP. They may include this director.
	Peers []string
	// Source is this director's entry of Peers if unicast_src_ip names it, or "".
	Source string
	// SyncDaemon has no Interface if there is no sync daemon.
	SyncDaemon SyncDaemon
	// HasScriptSecurity is enable_script_security.
	HasScriptSecurity bool

	// peersInterface is the interface of Peers.
	peersInterface string
}

// A SyncDaemon is the statement lvs_sync_daemon.
type SyncDaemon struct{ Interface, ID, MulticastGroup, Port string }

// ReadVRRP returns the VRRP instances of a file, and remarks on those of their statements that
// keepalived ignored. It leaves syntax errors and the other remarks to Read.
func ReadVRRP(name string, text []byte, id string, files Files, report *settings.Report) (v VRRP) {
	root := parseFile(name, text, id, files, new(settings.Report))
	if root == nil {
		return v
	}
	routerIDs := map[string]string{}
	for _, n := range root.childrenNamed("vrrp_instance") {
		v.addUnicastPeers(n, report)
		routerIDs[n.arg(0)] = n.lastChild("virtual_router_id").arg(0)
	}
	v.readSyncDaemon(root, routerIDs)
	r := newGroupReader(root, report)
	v.Groups, v.HasScriptSecurity = r.readGroups(), r.globalByName["enable_script_security"] != nil
	return v
}

// readSyncDaemon takes the first statement of either form, because keepalived ignores all later ones.
func (v *VRRP) readSyncDaemon(root *statement, routerIDs map[string]string) {
	for _, block := range root.childrenNamed("vrrp_instance", "global_defs") {
		for _, n := range block.children {
			switch {
			case block.name == "vrrp_instance" && n.name == "lvs_sync_daemon_interface":
				// With this form keepalived 2.1 and later send the ID 0, and older versions 255 or
				// the router's ID. Without an ID, syncd hears all of them.
				v.SyncDaemon = cmp.Or(v.SyncDaemon, SyncDaemon{Interface: n.arg(0)})
			case block.name == "global_defs" && n.name == "lvs_sync_daemon":
				// keepalived.conf(5): INTERFACE [[inst] INSTANCE] [id ID] [port PORT] [group ADDRESS]
				id := cmp.Or(n.argAfter("id"), routerIDs[cmp.Or(n.argAfter("inst"), n.arg(1))])
				daemon := SyncDaemon{n.arg(0), id, n.argAfter("group"), n.argAfter("port")}
				// keepalived still reads the older form INTERFACE INSTANCE ID.
				_, namesInstance := routerIDs[n.arg(1)]
				if _, err := strconv.ParseUint(n.arg(2), 10, 8); err == nil && namesInstance {
					daemon.ID = cmp.Or(n.argAfter("id"), n.arg(2))
				}
				v.SyncDaemon = cmp.Or(v.SyncDaemon, daemon)
			}
		}
	}
}

// addUnicastPeers takes the IPv4 peers of only one interface, so that no director counts twice.
func (v *VRRP) addUnicastPeers(n *statement, report *settings.Report) {
	device := n.lastChild("interface").arg(0)
	for _, list := range n.childrenNamed("unicast_peer") {
		if slices.ContainsFunc(list.children, func(peer *statement) bool { return strings.Contains(peer.name, ":") }) {
			report.Remarkf(list.at, "unicast_peer is not taken for IPv6: the directors talk over IPv4; if these are further directors, name all with --peers")
			continue
		}
		if len(v.Peers) > 0 && device != v.peersInterface {
			report.Remarkf(list.at, "unicast_peer is not taken on a second interface: if these are further directors, name all with --peers")
			continue
		}
		v.peersInterface = device
		for _, peer := range list.children {
			v.Peers = append(v.Peers, withoutPrefixLength(peer.name))
		}
		if own := n.lastChild("unicast_src_ip"); own != nil && len(list.children) > 0 {
			v.Source = withoutPrefixLength(own.arg(0))
			v.Peers = append(v.Peers, v.Source)
		}
	}
}

// withoutPrefixLength removes what keepalived ignores behind a peer's address.
func withoutPrefixLength(text string) string {
	host, _, _ := strings.Cut(text, "/")
	return host
}

// argAfter returns the argument that follows the given one, or "".
func (s *statement) argAfter(name string) string {
	if i := slices.Index(s.args, name); i >= 0 {
		return s.arg(i + 1)
	}
	return ""
}
