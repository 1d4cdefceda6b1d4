// Package identity names a node whose configuration does not: "lb@10.9.0.2".
//
// Machines made from one image share their host name, and often /etc/machine-id. They
// cannot share the address at which they reach each other. That address needs no state
// on disk to survive a reboot, and it tells an operator which machine is meant.
//
// What must hold: different addresses give different names, and saru and syncd have the
// same name where they use the same address.
package identity

import (
	"net/netip"
	"slices"
	"strings"
)

// maxName is the longest name that both daemons' protocols carry, in bytes.
const maxName = 63

// Default returns the name of a host that peers reach at addr. A long host name is cut.
func Default(host string, addr netip.Addr) string {
	at := "@" + addr.WithZone("").String()
	return host[:min(len(host), maxName-len(at))] + at
}

// Match returns those names of syncds that may belong to the director that saru calls
// name. The two daemons of a director have different names if they use different
// networks, or if only one of them has a default name.
func Match(name string, names []string) []string {
	for _, fits := range []func(string) bool{
		func(n string) bool { return n == name },
		func(n string) bool { return host(n) == host(name) },
		func(n string) bool { return host(n) != n }, // any default name
	} {
		if found := slices.DeleteFunc(slices.Clone(names), func(n string) bool { return !fits(n) }); len(found) > 0 {
			return found
		}
	}
	return nil
}

// host returns the host name of a default name, and any other name unchanged.
func host(name string) string {
	before, after, _ := strings.Cut(name, "@")
	if _, err := netip.ParseAddr(after); err != nil {
		return name
	}
	return before
}
