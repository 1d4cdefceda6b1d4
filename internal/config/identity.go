// Package identity names a node whose configuration does not: "lb@10.9.0.2".
//
// Machines made from one image share their host name, and often /etc/machine-id. They
// cannot share the address at which they reach each other. That address needs no state
// on disk to survive a reboot, and it tells an operator which machine is meant.
//
// What must hold: different addresses give different names, and saru and syncd have the
// same name where they use the same address.
package config

import (
	"net/netip"
	"slices"
	"strings"
)

// maxName is the longest name that both daemons' protocols carry, in bytes.
const maxName = 63

// DefaultNodeName returns the name of a host that peers reach at addr. A long host name is cut.
func DefaultNodeName(host string, addr netip.Addr) string {
	at := "@" + addr.WithZone("").String()
	return host[:min(len(host), maxName-len(at))] + at
}

// MatchNodeName returns those names of syncds that may belong to the director that saru calls
// name. The two daemons of a director have different names if they use different
// networks, or if only one of them has a default name.
//
// others are saru's names of the remaining directors. A syncd that must be theirs is never
// returned, even if the wanted syncd is missing.
func MatchNodeName(name string, names []string, others ...string) []string {
	var theirs [][]string
	for _, o := range others {
		theirs = append(theirs, bestFits(o, names))
	}
	free := slices.Clone(names)
	for i, group := range theirs {
		if allTaken(group, theirs) {
			free = slices.DeleteFunc(free, func(n string) bool {
				return slices.Contains(group, n) && fitOf(others[i], n) > fitOf(name, n)
			})
		}
	}
	return bestFits(name, free)
}

// allTaken reports whether the other directors need every syncd of group. theirs lists the
// candidates of each. A director has one syncd, however many share its host name.
func allTaken(group []string, theirs [][]string) bool {
	outside := func(n string) bool { return !slices.Contains(group, n) }
	directors := 0
	for _, candidates := range theirs {
		if len(candidates) > 0 && !slices.ContainsFunc(candidates, outside) {
			directors++
		}
	}
	return directors >= len(group)
}

// bestFits returns the syncds that fit a saru best.
func bestFits(saru string, syncds []string) (found []string) {
	best := anyDefault
	for _, n := range syncds {
		switch f := fitOf(saru, n); {
		case f > best:
			best, found = f, []string{n}
		case f == best:
			found = append(found, n)
		}
	}
	return found
}

// A fit ranks the evidence that a saru and a syncd run on one director.
type fit int

const (
	none       fit = iota
	anyDefault     // the syncd has a default name, so its saru may have any name
	sameHost
	sameName
)

func fitOf(saru, syncd string) fit {
	switch {
	case saru == syncd:
		return sameName
	case host(saru) == host(syncd):
		return sameHost
	case host(syncd) != syncd:
		return anyDefault
	}
	return none
}

// host returns the host name of a default name, and any other name unchanged.
func host(name string) string {
	before, after, _ := strings.Cut(name, "@")
	if _, err := netip.ParseAddr(after); err != nil {
		return name
	}
	return before
}
