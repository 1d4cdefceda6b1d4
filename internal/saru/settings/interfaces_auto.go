package settings

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"

	"saru/internal/base/printable"
	"saru/internal/config"
	"saru/internal/netif"
)

// This file finds the interfaces that a share gives by "auto" or by a network. That is the first
// step of its validation, so all other code sees only names.

// InterfaceAuto in place of an interface's name selects the interface whose network contains the
// shared address.
const InterfaceAuto = "auto"

// AdviceForDifferentNames is the remedy for a name that fits only another director.
const AdviceForDifferentNames = `if the name differs between the directors, write "auto" or the interface's network`

// An InterfaceRef is a place where a configuration gives an interface.
type InterfaceRef struct {
	// Value is a name, a network or InterfaceAuto.
	Key, Value string
	// Addrs has the shared addresses from which InterfaceAuto finds the interface.
	Addrs []netip.Addr
}

// IsName reports whether the value is an interface's name, or is empty.
func (r InterfaceRef) IsName() bool {
	if r.Value == InterfaceAuto {
		// An interface may really have this name.
		_, err := net.InterfaceByName(r.Value)
		return err == nil
	}
	return !netif.IsNetwork(r.Value)
}

// Find returns the interface's name on a machine with these addresses, or "". It never guesses for
// an address outside all networks, because DHCP may still bring its network.
func (r InterfaceRef) Find(own netif.Addrs) string {
	if r.IsName() {
		return r.Value
	}
	if network, isNetwork := netif.ParseNetwork(r.Value); isNetwork {
		return own.FindDeviceIn(network)
	}
	if strings.HasSuffix(r.Key, ".interface") {
		// These keys need a LAN, and the network of a VPN often contains the LAN's.
		own = slices.DeleteFunc(slices.Clone(own), func(a netif.Addr) bool { return !a.IsEthernet })
	}
	for _, a := range r.Addrs {
		if device := own.FindDeviceTowards(a); device != "" {
			return device
		}
	}
	return ""
}

// explainAbsence returns the error for an interface that Find has not found.
func (r InterfaceRef) explainAbsence() error {
	const remedy = `give the interface's network, such as "10.9.0.0/24", or its name`
	switch {
	case r.Value != InterfaceAuto:
		return config.NotReadyf("%s = %q: no interface of this machine has an address of its own in this network; add one, or give the interface's name", r.Key, r.Value)
	case len(r.Addrs) == 0:
		return config.Invalidf("%s = %q: there is no virtual IP to find the interface from; %s", r.Key, r.Value, remedy)
	}
	return config.NotReadyf("%s = %q: no network of this machine contains %s; if none will, %s", r.Key, r.Value, printable.JoinAbbreviated(printable.Strings(r.Addrs)), remedy)
}

// MapInterfaces returns a copy of the section in which each interface is the result of replace.
func (s *ShareSection) MapInterfaces(replace func(InterfaceRef) string) ShareSection {
	next := *s
	var withoutDevice []netip.Addr
	for _, text := range s.Addresses {
		if !slices.Contains(strings.Fields(text), "dev") {
			withoutDevice = append(withoutDevice, parseLeadingAddrs(text)...)
		}
	}
	if len(withoutDevice) == 0 {
		withoutDevice = parseLeadingAddrs(s.Addresses...)
	}
	// Next hops are always on the LAN, and virtual IPs need not be.
	withoutDevice = append(parseLeadingAddrs(s.NextHops...), withoutDevice...)
	next.Interface = replace(InterfaceRef{"share.interface", s.Interface, withoutDevice})
	if s.Inside != nil {
		next.Inside = new(*s.Inside)
		next.Inside.Interface = replace(InterfaceRef{"share.inside.interface", s.Inside.Interface, parseLeadingAddrs(s.Inside.Address)})
	}
	next.Addresses = mapDevices("share.addresses", s.Addresses, replace)
	next.Routes = mapDevices("share.routes", s.Routes, replace)
	next.Rules = mapDevices("share.rules", s.Rules, replace)
	return next
}

// mapDevices replaces the interfaces in entries that are written as for ip(8).
func mapDevices(key string, entries []string, replace func(InterfaceRef) string) []string {
	entries = slices.Clone(entries)
	for i, entry := range entries {
		words := strings.Fields(entry)
		for j := 1; j < len(words); j++ {
			if !slices.Contains([]string{"dev", "iif", "oif"}, words[j-1]) {
				continue
			}
			ref := InterfaceRef{Key: key + ": " + words[j-1], Value: words[j]}
			if key == "share.addresses" {
				ref.Addrs = parseLeadingAddrs(entry)
			}
			words[j] = replace(ref)
		}
		if !slices.Equal(words, strings.Fields(entry)) {
			entries[i] = strings.Join(words, " ")
		}
	}
	return entries
}

// parseLeadingAddrs returns the addresses with which the entries begin. The validation reports an
// entry without one.
func parseLeadingAddrs(entries ...string) (all []netip.Addr) {
	for _, entry := range entries {
		entry = strings.TrimSpace(entry) + " "
		if a, err := netip.ParseAddr(entry[:strings.IndexAny(entry, "/ \t")]); err == nil {
			all = append(all, a)
		}
	}
	return all
}

// ListOwnAddrs returns the addresses by which a director finds its interfaces. It leaves out the
// virtual addresses, which a standby lacks. Of two interfaces in one network, the one with the
// director's address in the cluster comes first.
func ListOwnAddrs(cluster *ClusterSection, shares ...ShareSection) (netif.Addrs, error) {
	isVirtual, isInCluster := map[netip.Addr]bool{}, map[netip.Addr]bool{}
	for _, s := range shares {
		for _, a := range parseLeadingAddrs(slices.Concat(s.Addresses, s.NextHops)...) {
			isVirtual[a] = true
		}
	}
	for _, entry := range append([]string{cluster.BindAddr}, cluster.JoinAddrs...) {
		if at, err := parseEndpoint("cluster.join", entry); err == nil {
			isInCluster[at.Addr()] = true
		}
	}
	all, err := netif.ListAddrs()
	var first, others netif.Addrs
	for _, a := range all {
		if isInCluster[a.Addr()] {
			first = append(first, a)
		} else if !isVirtual[a.Addr()] {
			others = append(others, a)
		}
	}
	return append(first, others...), err
}

// An interfaceSearch is the result of looking for a share's interfaces.
type interfaceSearch struct {
	// ownAddrs has the addresses by which they were found.
	ownAddrs netif.Addrs
	// errs has an error for each interface that was not found, and placeholders the name with which
	// the validation goes on.
	errs         []error
	placeholders []string
}

// findInterfaces returns a copy of f whose share has only names of interfaces. earlier has the
// addresses that count if the machine's present ones lead to no interface.
func (f *File) findInterfaces(earlier netif.Addrs) (_ *File, search interfaceSearch, _ error) {
	hasOnlyNames := true
	f.Share.MapInterfaces(func(r InterfaceRef) string {
		hasOnlyNames = hasOnlyNames && r.IsName()
		return r.Value
	})
	hasShare := f.Cluster.Role != "witness" && (len(f.Share.Addresses) > 0 || f.Share.LocalOn == LocalOnOwner)
	if hasOnlyNames || !hasShare || f.Share.Mode == ModeRouted.String() {
		return f, search, nil
	}
	if !f.isOffline {
		own, err := ListOwnAddrs(&f.Cluster, f.Share)
		if err != nil {
			return nil, search, err
		}
		search.ownAddrs = own
	}
	named := *f
	named.Share = f.Share.MapInterfaces(func(r InterfaceRef) string {
		if r.IsName() {
			return r.Value
		}
		if name := cmp.Or(r.Find(search.ownAddrs), r.Find(earlier)); name != "" {
			return name
		}
		return search.addPlaceholder(r)
	})
	return &named, search, nil
}

// addPlaceholder records a missing interface. Each network gets a name of its own, because several
// interfaces may have the same link-local address.
func (s *interfaceSearch) addPlaceholder(r InterfaceRef) string {
	err := r.explainAbsence()
	if i := slices.IndexFunc(s.errs, func(known error) bool { return known.Error() == err.Error() }); i >= 0 {
		return s.placeholders[i]
	}
	name := InterfaceAuto
	if r.Value != InterfaceAuto {
		name = fmt.Sprint(InterfaceAuto, len(s.errs)+1)
	}
	s.errs = append(s.errs, err)
	s.placeholders = append(s.placeholders, name)
	return name
}

// CheckInterfacesFound returns an error if "auto" or a network has led to no interface.
func (s *Share) CheckInterfacesFound() error { return errors.Join(s.search.errs...) }
