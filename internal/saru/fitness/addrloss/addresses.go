package addrloss

import (
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"saru/internal/kernel/nl"
	"saru/internal/saru/fault"
	"saru/internal/saru/settings"
)

// An AddressWatcher remembers in which networks the share's interfaces had addresses of their own.
// The zero value is ready for use. It is not safe for concurrent use.
type AddressWatcher struct {
	// ownByNetworkByDevice has an own address for each network in which an interface needs one.
	ownByNetworkByDevice map[string]map[netip.Prefix]netip.Prefix
}

// An Interface is the state of one of the share's interfaces.
type Interface struct {
	Name string
	// IsUp is false for an interface that is gone, down or without a carrier.
	IsUp bool
	// Own and Virtual hold the global addresses that are the machine's and the shares'.
	Own, Virtual []nl.Addr
	// positionByAddr has the kernel's order, in which it chooses source addresses.
	positionByAddr map[netip.Addr]int
}

// ReadInterfaces returns the interfaces on which the share meets clients or real servers. all holds
// the settings of every share of the process.
func ReadInterfaces(s *settings.Share, all []*settings.Share) (interfaces []Interface, err error) {
	conn, err := nl.Dial()
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	isVirtual := map[netip.Addr]bool{}
	for _, share := range append([]*settings.Share{s}, all...) {
		for _, v := range share.VIPs {
			isVirtual[v.Addr()] = true
		}
	}
	names := s.Interfaces()
	if in := s.RealServerSide; in != nil && !slices.Contains(names, in.Interface) {
		names = append(names, in.Interface)
	}
	for _, name := range names {
		link, err := conn.Link(name)
		var addrs []nl.Addr
		if err == nil {
			addrs, err = conn.Addrs(link.Index)
		}
		if err != nil && !errors.Is(err, unix.ENODEV) {
			return nil, fmt.Errorf("list the addresses of %s: %w", name, err)
		}
		in := Interface{Name: name, IsUp: err == nil && link.Up && link.HasCarrier, positionByAddr: map[netip.Addr]int{}}
		for i, a := range addrs {
			in.positionByAddr[a.Addr()] = i
			if isVirtual[a.Addr()] {
				in.Virtual = append(in.Virtual, a)
			} else if a.Addr().IsGlobalUnicast() {
				in.Own = append(in.Own, a)
			}
		}
		interfaces = append(interfaces, in)
	}
	return interfaces, nil
}

func (in *Interface) hasOwnAddrIn(network netip.Prefix) bool {
	return slices.ContainsFunc(in.Own, func(a nl.Addr) bool { return network.Contains(a.Addr()) })
}

// A LostAddr is an own address that is gone, and that no other has replaced.
type LostAddr struct {
	Device string
	Prefix netip.Prefix
}

// Update learns the interfaces' own addresses, and returns those that are lost. It leaves out an
// interface that is down, which closes the share anyway.
func (w *AddressWatcher) Update(s *settings.Share, interfaces []Interface) (lost []LostAddr) {
	current := map[string]map[netip.Prefix]netip.Prefix{}
	for _, in := range interfaces {
		ownByNetwork, wasSeen := w.ownByNetworkByDevice[in.Name]
		if !wasSeen {
			ownByNetwork = map[netip.Prefix]netip.Prefix{}
		}
		current[in.Name] = ownByNetwork
		for _, a := range slices.Backward(in.Own) {
			// A permanent address that comes later may be that of a role's script. One with a
			// lifetime is from DHCP or a router.
			if wasSeen && a.Flags&unix.IFA_F_PERMANENT != 0 {
				continue
			}
			if network := findNetworkThatNeeds(s, in.Name, a.Prefix); network.IsValid() {
				ownByNetwork[network] = a.Prefix
			}
		}
		for _, network := range slices.SortedFunc(maps.Keys(ownByNetwork), netip.Prefix.Compare) {
			if !in.IsUp || in.hasOwnAddrIn(network) {
				continue
			}
			own := ownByNetwork[network]
			// A reload may have taken the virtual addresses from that network.
			needed := findNetworkThatNeeds(s, in.Name, own)
			if needed.IsValid() && !in.hasOwnAddrIn(needed) {
				lost = append(lost, LostAddr{in.Name, own})
			}
		}
	}
	w.ownByNetworkByDevice = current
	return lost
}

// findNetworkThatNeeds returns the network in which the share needs own, or another address in its
// place. The result is invalid if the share does not need own.
func findNetworkThatNeeds(s *settings.Share, device string, own netip.Prefix) netip.Prefix {
	vips := s.VIPsOn(device)
	hasGateway := s.RealServerSide != nil && own.Contains(s.RealServerSide.GatewayAddr)
	if hasGateway || own.Addr() == s.BindAddr.Addr() || slices.ContainsFunc(vips, own.Overlaps) {
		return own.Masked()
	}
	if hasFamily(vips, own.Addr().Is4()) {
		// The virtual addresses are routed here, so any address of the family will do.
		return netip.PrefixFrom(own.Addr(), 0).Masked()
	}
	return netip.Prefix{}
}

func hasFamily(all []netip.Prefix, is4 bool) bool {
	return slices.ContainsFunc(all, func(p netip.Prefix) bool { return p.Addr().Is4() == is4 })
}

// ForgetLost stops missing the addresses that the interfaces lack now, except that of
// cluster.bind.
func (w *AddressWatcher) ForgetLost(s *settings.Share, interfaces []Interface) {
	for _, in := range interfaces {
		maps.DeleteFunc(w.ownByNetworkByDevice[in.Name], func(network, _ netip.Prefix) bool {
			isOfBindAddr := network.Bits() > 0 && network.Contains(s.BindAddr.Addr())
			return in.IsUp && !in.hasOwnAddrIn(network) && !isOfBindAddr
		})
	}
}

// FindMisplacedVIPs returns the virtual addresses that precede an own IPv4 address which has come
// back. The kernel would take them as the source of the machine's own connections.
func (w *AddressWatcher) FindMisplacedVIPs(in Interface) (misplaced []netip.Addr) {
	for _, known := range w.ownByNetworkByDevice[in.Name] {
		i := slices.IndexFunc(in.Own, func(a nl.Addr) bool { return a.Masked() == known.Masked() })
		if i < 0 || !known.Addr().Is4() {
			continue
		}
		for _, v := range in.Virtual {
			// An address of a narrower scope comes first, however late it is added (__inet_insert_ifa
			// in net/ipv4/devinet.c).
			canFollow := v.Scope <= in.Own[i].Scope
			if canFollow && v.Overlaps(known) && in.positionByAddr[v.Addr()] < in.positionByAddr[in.Own[i].Addr()] {
				misplaced = append(misplaced, v.Addr())
			}
		}
	}
	return misplaced
}

// DescribeLostAddrs returns the director's fault, which has no message if nothing is lost. hasLostRoute
// means that a default route has gone too.
func DescribeLostAddrs(s *settings.Share, lost []LostAddr, lacksBindAddr, hasLostRoute bool) fault.Fault {
	f := fault.Fault{Source: fault.SourceOwnAddress}
	if len(lost) == 0 {
		if lacksBindAddr {
			// Clients do not need this address, and syncd may be unable to hand their connections over.
			f.Impact = "the directors cannot compare their faults or pass commands on"
			f.Message = fmt.Sprintf("it has lost its own address %v, which is that of cluster.bind", s.BindAddr.Addr())
			f.Remedy = "restore the address, or change cluster.bind and cluster.join and restart saru"
		}
		return f
	}
	var names []string
	var prefixes []netip.Prefix
	for _, a := range lost {
		names = append(names, fmt.Sprintf("%v on %s", a.Prefix, a.Device))
		prefixes = append(prefixes, a.Prefix)
	}
	isAffected := func(vip netip.Prefix) bool { return hasFamily(prefixes, vip.Addr().Is4()) }
	isSpared := func(vip netip.Prefix) bool { return !isAffected(vip) }
	f.Harm = fault.HarmTotal
	if slices.ContainsFunc(s.VIPs, isSpared) {
		f.Harm = fault.HarmLasting
	}
	// An owner's virtual addresses bring a route to their own network along.
	lacksRouteToVIPs := s.OwnerNetwork == nil && slices.ContainsFunc(s.VIPs, isAffected)
	lacksRoute := hasLostRoute || lacksRouteToVIPs
	f.FailsClients = s.HasAddresses() && lacksRoute
	f.Message = "it has lost its own address " + fault.List(names, len(names))
	f.Remedy = "look at its DHCP client and its network configuration; if the address was removed on purpose, reload saru"
	return f
}
