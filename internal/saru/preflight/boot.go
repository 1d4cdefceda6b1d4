package preflight

import (
	"os"
	"regexp"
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
		l.Notef("servers", "one that binds to a virtual IP may start before it is there: put %s=1 into /etc/sysctl.d", strings.Join(needed, "=1 and "))
	}
}

// ownTableNames matches the names of the daemons' tables. packaging/nftables/load-firewall has a copy.
const ownTableNames = `saru(-[0-9]+)?(_forward|_guard|_claims|_calls|-traffic|_underlay_[0-9]+)?|syncd([0-9]+|_defer)`

var savedTable = regexp.MustCompile(`(?m)^table \w+ (` + ownTableNames + `) \{$`)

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
