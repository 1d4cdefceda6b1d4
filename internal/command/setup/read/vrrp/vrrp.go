// Package vrrp parses the part of keepalived.conf that saru and syncd replace: instances, sync groups,
// scripts and trackers. It says what keepalived 2.2.7 made of them, and knows nothing of saru.
package vrrp

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"saru/internal/checkd/loader/keepalived"
	"saru/internal/checkd/settings"
)

// A Config is the part of a keepalived.conf that saru and syncd replace, as keepalived 2.2.7
// understands it.
type Config struct {
	Groups []*Group
	// Peers are those of unicast VRRP. They may include this director.
	Peers []string
	// Source is this director's entry of Peers if unicast_src_ip names it, or "".
	Source string
	// SyncDaemon has no Interface if there is no sync daemon.
	SyncDaemon  SyncDaemon
	ScriptRules keepalived.ScriptRules

	// peersInterface is the interface of Peers.
	peersInterface string
}

// A SyncDaemon is the statement lvs_sync_daemon.
type SyncDaemon struct{ Interface, ID, MulticastGroup, Port string }

// Read returns the VRRP instances of a file, and remarks on those of their statements that
// keepalived ignored. It leaves syntax errors and the other remarks to keepalived.Read.
func Read(name string, text []byte, id string, files keepalived.Files, report *settings.Report) (v Config) {
	root := keepalived.Parse(name, text, id, files, new(settings.Report))
	if root == nil {
		return v
	}
	routerIDs := map[string]string{}
	for _, n := range root.ChildrenNamed("vrrp_instance") {
		v.addUnicastPeers(n, report)
		routerIDs[n.Arg(0)] = n.LastChild("virtual_router_id").Arg(0)
	}
	v.readSyncDaemon(root, routerIDs)
	v.Groups = newGroupReader(root, report).readGroups()
	v.ScriptRules = keepalived.ReadScriptRules(root)
	return v
}

// readSyncDaemon takes the first statement of either form, because keepalived ignores all later ones.
func (v *Config) readSyncDaemon(root *keepalived.Statement, routerIDs map[string]string) {
	for _, block := range root.ChildrenNamed("vrrp_instance", "global_defs") {
		for _, n := range block.Children {
			switch {
			case block.Name == "vrrp_instance" && n.Name == "lvs_sync_daemon_interface":
				// With this form keepalived 2.1 and later send the ID 0, and older versions 255 or
				// the router's ID. Without an ID, syncd hears all of them.
				v.SyncDaemon = cmp.Or(v.SyncDaemon, SyncDaemon{Interface: n.Arg(0)})
			case block.Name == "global_defs" && n.Name == "lvs_sync_daemon":
				// keepalived.conf(5): INTERFACE [[inst] INSTANCE] [id ID] [port PORT] [group ADDRESS]
				id := cmp.Or(n.ArgAfter("id"), routerIDs[cmp.Or(n.ArgAfter("inst"), n.Arg(1))])
				daemon := SyncDaemon{n.Arg(0), id, n.ArgAfter("group"), n.ArgAfter("port")}
				// keepalived still reads the older form INTERFACE INSTANCE ID.
				_, namesInstance := routerIDs[n.Arg(1)]
				if _, err := strconv.ParseUint(n.Arg(2), 10, 8); err == nil && namesInstance {
					daemon.ID = cmp.Or(n.ArgAfter("id"), n.Arg(2))
				}
				v.SyncDaemon = cmp.Or(v.SyncDaemon, daemon)
			}
		}
	}
}

// addUnicastPeers takes the IPv4 peers of only one interface, so that no director counts twice.
func (v *Config) addUnicastPeers(n *keepalived.Statement, report *settings.Report) {
	device := n.LastChild("interface").Arg(0)
	for _, list := range n.ChildrenNamed("unicast_peer") {
		if slices.ContainsFunc(list.Children, func(peer *keepalived.Statement) bool { return strings.Contains(peer.Name, ":") }) {
			report.Remarkf(list.At, "unicast_peer is not taken for IPv6: the directors talk over IPv4; if these are further directors, name all with --peers")
			continue
		}
		if len(v.Peers) > 0 && device != v.peersInterface {
			report.Remarkf(list.At, "unicast_peer is not taken on a second interface: if these are further directors, name all with --peers")
			continue
		}
		v.peersInterface = device
		for _, peer := range list.Children {
			v.Peers = append(v.Peers, keepalived.WithoutPrefixLength(peer.Name))
		}
		if own := n.LastChild("unicast_src_ip"); own != nil && len(list.Children) > 0 {
			v.Source = keepalived.WithoutPrefixLength(own.Arg(0))
			v.Peers = append(v.Peers, v.Source)
		}
	}
}

// The functions below read what decides whether the instances of two directors heard each other.

func (r *groupReader) isStrict(n *keepalived.Statement) bool {
	if own := n.LastChild("strict_mode"); own != nil {
		return !own.IsOff()
	}
	return r.globalByName["vrrp_strict"] != nil
}

// readAuthentication keeps only what keepalived puts into its adverts.
func (r *groupReader) readAuthentication(n *keepalived.Statement, in *Instance) {
	const passwordSize = 8
	block := n.LastChild("authentication")
	if block == nil || in.isVersion3 || r.isStrict(n) {
		return
	}
	kind := block.LastChild("auth_type").Arg(0)
	password := block.LastChild("auth_pass").Arg(0)
	if (kind == "PASS" || kind == "AH") && password != "" {
		in.authType = kind
		in.password = password[:min(len(password), passwordSize)]
	}
}

func (in *Instance) readUnicastAddrs(n *keepalived.Statement) {
	in.unicastSource = strings.ToLower(keepalived.WithoutPrefixLength(n.LastChild("unicast_src_ip").Arg(0)))
	for _, list := range n.ChildrenNamed("unicast_peer") {
		for _, peer := range list.Children {
			in.unicastPeers = append(in.unicastPeers, strings.ToLower(keepalived.WithoutPrefixLength(peer.Name)))
		}
	}
}

// IsCounterpart reports whether other stands for in on another director, whatever its name.
func (in *Instance) IsCounterpart(other *Instance) bool {
	if len(in.Addresses) == 0 {
		return in.Name == other.Name
	}
	first := keepalived.WithoutPrefixLength(in.Addresses[0].Words[0])
	return slices.ContainsFunc(other.Addresses, func(l Line) bool { return keepalived.WithoutPrefixLength(l.Words[0]) == first })
}

// SendsTo reports false if the files show that the adverts of in do not go where other listens.
func (in *Instance) SendsTo(other *Instance) bool {
	switch {
	case len(in.unicastPeers) == 0 || len(other.unicastPeers) == 0:
		return len(in.unicastPeers) == len(other.unicastPeers)
	case other.unicastSource != "":
		return other.unicastSource != in.unicastSource && slices.Contains(in.unicastPeers, other.unicastSource)
	}
	return len(in.unicastPeers) > 1 || !slices.Equal(in.unicastPeers, other.unicastPeers)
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
