package keepalived

import (
	"slices"

	"saru/internal/checkd/settings"
)

var scriptKeywords = []string{"notify", "notify_master", "notify_backup", "notify_fault", "notify_stop"}

// Scripts are the notify scripts of a VRRP instance or a sync group.
type Scripts struct {
	Name      string
	Group     bool
	Addresses []Address // of the instance, or of the group's instances
	Calls     []Call
}

// A Call is one statement such as notify_master.
type Call struct {
	At                     settings.Place
	Keyword, Command, User string
}

// readScripts returns the sync groups' scripts, then the instances'.
func readScripts(root *node) (all []Scripts) {
	r := reader{globals: new(node)}
	for _, n := range root.all("global_defs") {
		r.globals.children = append(r.globals.children, n.children...)
	}
	instances := root.all("vrrp_instance")
	for _, n := range append(root.all("vrrp_sync_group"), instances...) {
		s := Scripts{Name: n.arg(0), Group: n.name == "vrrp_sync_group"}
		for _, keyword := range scriptKeywords {
			if call := n.first(keyword); call.arg(0) != "" {
				s.Calls = append(s.Calls, Call{call.at, keyword, call.arg(0), r.user(call, 1)})
			}
		}
		if len(s.Calls) == 0 {
			continue
		}
		var members VRRP
		for _, instance := range instances {
			if instance == n || n.get("group").lists(instance.arg(0)) {
				members.instance(instance)
			}
		}
		s.Addresses = members.Addresses
		all = append(all, s)
	}
	return all
}

// lists reports whether a block has the word on any of its lines.
func (n *node) lists(word string) bool {
	return n != nil && slices.ContainsFunc(n.children, func(c *node) bool { return c.name == word || slices.Contains(c.args, word) })
}
