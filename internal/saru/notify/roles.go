package notify

import (
	"context"
	"strconv"
	"strings"
)

// reportRoles calls the script of each new role, then the general one. Its arguments are
// those of notify_script_exec in keepalived's vrrp_notify.c.
func (n *Notifier) reportRoles(ctx context.Context) {
	var reported role
	for c := range n.roles {
		if c.role() == reported {
			continue
		}
		n.setFault(reported.key(), nil) // that role is over
		reported = c.role()
		n.call(ctx, reported.key(), c)
		s := n.reloaded.Load()
		kind, priority := "INSTANCE", s.Weight
		if s.Notify.Group {
			kind, priority = "GROUP", 0
		}
		n.call(ctx, "keepalived", c, kind, s.Notify.Instance, string(reported), strconv.Itoa(priority))
	}
}

// key returns the key of [notify] that names the role's script.
func (r role) key() string { return strings.ToLower(string(r)) }
