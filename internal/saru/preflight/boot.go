package preflight

import (
	"slices"
	"strings"

	"saru/internal/daemon/checklist"
	"saru/internal/kernel/sysctl"
	"saru/internal/saru/settings"
)

// This file finds what works now, but may fail at the next boot.

// adviseNonlocalBind names the sysctls with which the directors' own servers can bind to a virtual
// address that is not there. No order of units ensures that it is, since saru reports that it is
// ready while it waits for an interface.
func adviseNonlocalBind(l *checklist.List, shares []*settings.Share) {
	var needed []string
	for _, s := range shares {
		for _, vip := range s.VIPs {
			key := "net.ipv6.ip_nonlocal_bind"
			if vip.Addr().Is4() {
				key = "net.ipv4.ip_nonlocal_bind"
			}
			if !s.UsesIPVS && !slices.Contains(needed, key) {
				needed = append(needed, key)
			}
		}
	}
	needed = slices.DeleteFunc(needed, func(key string) bool { return sysctl.Value(strings.ReplaceAll(key, ".", "/")) != "0" })
	if len(needed) > 0 {
		l.Notef("servers", "one that binds to a virtual address may start before it is there: put %s=1 into /etc/sysctl.d", strings.Join(needed, "=1 and "))
	}
}
