package settings

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"

	"saru/internal/config"
	"saru/internal/kernel/iproute"
)

// The values of share.local, which says on which directors the virtual addresses are local.
const (
	// LocalOnAll keeps them on lo of every director.
	LocalOnAll = "all"
	// LocalOnOwner puts them on the owner's interfaces, as VRRP does.
	LocalOnOwner = "owner"
)

const (
	// MaxInterfaces is on how many interfaces a share can have addresses.
	MaxInterfaces = 64
	// MaxRoutes limits share.routes, and also share.rules.
	MaxRoutes = 1024

	// firstRulePriority is the priority of the first rule that names none. Later rules get lower
	// numbers and so take precedence, as with keepalived and with 'ip rule add'.
	firstRulePriority = 16384
)

// An OwnerNetwork is the network configuration that only the owner of a share has. It exists
// with share.local = "owner".
type OwnerNetwork struct {
	// Addresses has an entry for each single address of Share.VIPs, with its Device set. A
	// link-local address has one for each interface that has it.
	Addresses []iproute.Address
	// Routes has a local route for each virtual network, and then share.routes.
	Routes []iproute.Route
	// Rules all have a priority.
	Rules []iproute.Rule
	// interfacesWithoutMAC lists those interfaces of Addresses that have no LAN.
	interfacesWithoutMAC []string
}

// Entries returns the addresses, routes and rules, in the order in which they can be added.
func (n *OwnerNetwork) Entries() []iproute.Entry {
	entries := make([]iproute.Entry, 0, len(n.Addresses)+len(n.Routes)+len(n.Rules))
	for _, a := range n.Addresses {
		entries = append(entries, a)
	}
	for _, route := range n.Routes {
		entries = append(entries, route)
	}
	for _, rule := range n.Rules {
		entries = append(entries, rule)
	}
	return entries
}

// Interfaces returns the Ethernet interfaces on which the share has virtual addresses, beginning with
// share.interface. It leaves out that of [share.inside], unless a virtual address is there too.
func (s *Share) Interfaces() []string {
	if s.Interface == "" {
		return nil
	}
	names := []string{s.Interface}
	if s.OwnerNetwork != nil {
		for _, a := range s.OwnerNetwork.Addresses {
			if !slices.Contains(names, a.Device) && !slices.Contains(s.InterfacesWithoutMAC(), a.Device) {
				names = append(names, a.Device)
			}
		}
	}
	return names
}

// VIPsOn returns the virtual addresses and networks of one of the share's AllInterfaces.
func (s *Share) VIPsOn(device string) []netip.Prefix {
	// A virtual network has no entry. It is on share.interface.
	isOnDevice := map[netip.Addr]bool{}
	if s.OwnerNetwork != nil {
		for _, a := range s.OwnerNetwork.Addresses {
			isOnDevice[a.Prefix.Addr()] = isOnDevice[a.Prefix.Addr()] || a.Device == device
		}
	}
	return slices.DeleteFunc(slices.Clone(s.VIPs), func(v netip.Prefix) bool {
		is, hasEntry := isOnDevice[v.Addr()]
		return !is && (hasEntry || device != s.Interface)
	})
}

// validateAddresses validates share.addresses, and the keys that say what moves with them.
func (f *File) validateAddresses(s *Share) (err error) {
	c := &f.Share
	texts := c.Addresses
	switch {
	case c.LocalOn == LocalOnOwner && !s.Mode.HasSingleOwner():
		return config.Invalidf("share.local = %q: in mode %q all directors serve; set share.mode = %q, or remove the key", c.LocalOn, s.Mode, ModeSingle)
	case c.LocalOn == LocalOnOwner:
		s.OwnerNetwork = new(OwnerNetwork)
		if texts, err = s.OwnerNetwork.parse(c, f.mayBeForAnotherMachine()); err != nil {
			return err
		}
	case c.LocalOn != LocalOnAll:
		return config.Invalidf("share.local = %q: no such value; use %q or %q", c.LocalOn, LocalOnAll, LocalOnOwner)
	case len(c.Routes)+len(c.Rules) > 0:
		return config.Invalidf("share.routes and share.rules move with the share's owner; %s", adviceToSetLocalOnOwner)
	default:
		if i := slices.IndexFunc(texts, hasAddressOptions); i >= 0 {
			return config.Invalidf("share.addresses = %q: the addresses are on lo, where these words mean nothing; remove them, or %s", texts[i], adviceToSetLocalOnOwner)
		}
	}
	s.VIPs, err = parseVIPs("share.addresses", texts, s.OwnerNetwork != nil)
	if err != nil || f.isOffline {
		return err
	}
	return checkNoOwnAddressInVIPNetworks("share.addresses", s.VIPs)
}

const adviceToSetLocalOnOwner = `set share.mode = "single" and share.local = "owner"`

func hasAddressOptions(text string) bool { return len(strings.Fields(text)) > 1 }

// parse reads a share's addresses, routes and rules. It returns share.addresses without the
// prefix lengths and options of single addresses.
func (n *OwnerNetwork) parse(c *ShareSection, assumesTables bool) (bare []string, err error) {
	if err := checkVIPCount("share.addresses", c.Addresses); err != nil {
		return nil, err
	}
	for _, text := range c.Addresses {
		// The first address of a prefix names a virtual network, unless options follow.
		if p, err := netip.ParsePrefix(text); err == nil && p == p.Masked() && !p.IsSingleIP() {
			route, err := iproute.ParseRoute("local " + text + " dev lo")
			if err != nil {
				return nil, config.Invalidf("share.addresses = %q: %v", text, err)
			}
			n.Routes, bare = append(n.Routes, route), append(bare, text)
			continue
		}
		a, err := iproute.ParseAddress(text)
		if err != nil {
			return nil, config.Invalidf("share.addresses = %q: %v", text, err)
		}
		a.Device = cmp.Or(a.Device, c.Interface)
		if !n.hasOnOtherLinkOnly(a) {
			bare = append(bare, a.Prefix.Addr().String())
		}
		n.Addresses = append(n.Addresses, a)
	}
	parseRoute, parseRule := iproute.ParseRoute, iproute.ParseRule
	if assumesTables {
		parseRoute = assumeTablesExist(parseRoute)
		parseRule = assumeTablesExist(parseRule)
	}
	routes, err := parseEach("share.routes", c.Routes, parseRoute)
	if err != nil {
		return nil, err
	}
	n.Routes = append(n.Routes, routes...)
	n.Rules, err = parseEach("share.rules", c.Rules, parseRule)
	for i, rule := range n.Rules {
		n.Rules[i] = rule.WithDefaultPriority(uint32(firstRulePriority - i))
	}
	return bare, err
}

// hasOnOtherLinkOnly reports whether a repeats a link-local address of other interfaces, as the
// gateway fe80::1 of a router does.
func (n *OwnerNetwork) hasOnOtherLinkOnly(a iproute.Address) bool {
	addr := a.Prefix.Addr()
	if !addr.Is6() || !addr.IsLinkLocalUnicast() {
		return false
	}
	devices := n.devicesOf(addr)
	return len(devices) > 0 && !slices.Contains(devices, a.Device)
}

// devicesOf returns the interfaces that have an address. n may be nil.
func (n *OwnerNetwork) devicesOf(addr netip.Addr) (devices []string) {
	if n == nil {
		return nil
	}
	for i := range n.Addresses {
		if a := &n.Addresses[i]; a.Prefix.Addr() == addr {
			devices = append(devices, a.Device)
		}
	}
	return devices
}

func parseEach[T any](key string, texts []string, parse func(string) (T, error)) (all []T, err error) {
	if len(texts) > MaxRoutes {
		return nil, config.Invalidf("%s has %d entries; use at most %d", key, len(texts), MaxRoutes)
	}
	for _, text := range texts {
		v, err := parse(text)
		if err != nil {
			return nil, config.Invalidf("%s = %q: %v", key, text, err)
		}
		all = append(all, v)
	}
	return all, nil
}
