package preflight

import (
	"os"
	"regexp"
	"slices"
	"strings"

	"saru/internal/daemon/checklist"
	"saru/internal/kernel/sysctl"
	"saru/internal/saru/preflight/firewall"
	"saru/internal/saru/settings"
)

// This file finds what works now, but may fail at the next boot.

// adviseNonlocalBind names the sysctls with which the directors' own servers can bind to a virtual
// address that is not there. share.nonlocal_bind helps only a server that starts after saru, and at
// boot nothing orders the two.
func adviseNonlocalBind(l *checklist.List, shares []*settings.Share) {
	var needed []string
	for _, s := range shares {
		for _, vip := range s.VIPs {
			key := sysctl.NonlocalBindKey(vip.Addr())
			line := strings.ReplaceAll(key, "/", ".") + "=1"
			if !s.UsesIPVS && !slices.Contains(needed, line) && sysctl.IsOff(key) {
				needed = append(needed, line)
			}
		}
	}
	if len(needed) > 0 {
		l.Notef("servers", "one that binds to a virtual IP may start before it is there: put %s into /etc/sysctl.d", strings.Join(needed, " and "))
	}
}

var savedTable = regexp.MustCompile(`(?m)^table \w+ (` + firewall.OwnTableNames + `) \{$`)

// noteSavedTables tells how to remove a copy of the daemons' tables from a file of nft.
func noteSavedTables(l *checklist.List, file string) {
	// Most machines lack one of the files.
	text, _ := os.ReadFile(file)
	var names []string
	for _, m := range savedTable.FindAllSubmatch(text, -1) {
		names = append(names, string(m[1]))
	}
	if len(names) == 0 {
		return
	}
	slices.Sort(names)
	// The script has no space, at which the line could be wrapped.
	l.Notef("firewall", `%s has a copy of saru's tables, which blocks the virtual IPs without saru, and may not load before their `+
		`interface exists; remove the copy with: sed -Ei '/^table\s\w+\s(%s)\s\{$/,/^\}/d' %[1]s`, file, strings.Join(slices.Compact(names), "|"))
}
