package spec

import (
	"cmp"
	"net/netip"
	"slices"
	"time"

	"saru/health"
	"saru/internal/base/lists"
	checks "saru/internal/checkd/settings"
	"saru/internal/command/configdir"
	"saru/internal/command/setup/machine"
	"saru/internal/command/setup/request"
	"saru/internal/saru/settings"
)

// A Cluster describes the cluster that the files configure. It is passed by value, and its methods
// only answer questions.
type Cluster struct {
	// Request has the flags and the answers. The decision fills in Mode, Target and NATGateway where
	// the operator has left them open.
	request.Request
	Source *Source
	// Report is that of the source. Each step adds its remarks.
	*checks.Report
	// Present has the files that the director has now, without the key.
	Present configdir.Files
	// InputsDigest identifies the flags, the answers and the old configuration.
	InputsDigest string

	// OwnAddrs are the machine's addresses that are not virtual.
	OwnAddrs []machine.Addr
	// Services are those of the source, unless the directors answer their clients in place of IPVS.
	Services []health.Service
	// These have the virtual addresses and those of the services, which may be thousands.
	VirtualAddrSet, serviceAddrSet map[netip.Addr]bool

	Directors, PingNodes []netip.Addr
	// Port is the directors' port if --peers names one, or 0.
	Port   uint16
	Shares []*Share
	// Lease is the tolerance for a silent owner, or 0 for the default.
	Lease time.Duration
	// DividesByClientAddr keeps each client address on one director.
	DividesByClientAddr bool
	// KeepsAddrsOffStandbys gives a new cluster local = "owner", and nonlocal_bind for the standbys' servers.
	// For a conversion see IsLocalOnOwner.
	KeepsAddrsOffStandbys bool
}

// NewCluster returns the cluster before any decision.
func NewCluster(m *machine.Machine, r request.Request, src *Source, present configdir.Files) Cluster {
	c := Cluster{
		Request: r, Source: src, Report: &src.Report, Present: present, InputsDigest: r.DigestInputs(src.SourceDigests),
		Services: src.Services, VirtualAddrSet: map[netip.Addr]bool{}, serviceAddrSet: map[netip.Addr]bool{},
	}
	for _, v := range src.VirtualAddrs {
		c.VirtualAddrSet[v.Addr] = true
	}
	for _, service := range src.Services {
		c.serviceAddrSet[service.ID.Addr.Addr()] = true
	}
	// While keepalived or heartbeat still runs, this machine may have the virtual addresses.
	// They are not its own.
	c.OwnAddrs = slices.DeleteFunc(slices.Clone(m.Addresses), func(a machine.Addr) bool { return c.IsVirtualAddr(a.Addr()) })
	return c
}

func (c Cluster) IsVirtualAddr(a netip.Addr) bool { return c.VirtualAddrSet[a] }

func (c Cluster) HasService(a netip.Addr) bool {
	return len(c.Services) > 0 && c.serviceAddrSet[a]
}

func (c Cluster) IsOwnAddr(a netip.Addr) bool {
	return slices.ContainsFunc(c.OwnAddrs, func(own machine.Addr) bool { return own.Addr() == a })
}

// IsDirector reports whether a is any address of this director, or the address by which
// another director joins.
func (c Cluster) IsDirector(a netip.Addr) bool {
	return slices.Contains(c.Directors, a) || c.IsOwnAddr(a)
}

func (c Cluster) ListOtherDirectors() []netip.Addr {
	return slices.DeleteFunc(slices.Clone(c.Directors), c.IsOwnAddr)
}

// FindLAN returns this director's own address in the smallest network that contains a.
func (c Cluster) FindLAN(a netip.Addr) (_ machine.Addr, found bool) {
	return machine.LongestPrefixMatch(c.OwnAddrs, a)
}

// FindDevice returns the interface of a virtual address, or "" if nothing shows it.
func (c Cluster) FindDevice(v VirtualAddr) string {
	lan, _ := c.FindLAN(v.Addr)
	return cmp.Or(c.Interface, v.Device, lan.Device)
}

// LacksRouteTo reports whether the directors reach the network of v only through v itself.
func (c Cluster) LacksRouteTo(v VirtualAddr) bool {
	_, found := c.FindLAN(v.Addr)
	return !found && v.PrefixLen > 0 && v.PrefixLen < v.BitLen()
}

// ListOwnAddrsBesideGateway leaves out the real servers' gateway, which this director may have so far.
func (c Cluster) ListOwnAddrsBesideGateway() []machine.Addr {
	// Without a gateway the address is invalid.
	gateway, _ := netip.ParseAddr(c.NATGateway)
	return slices.DeleteFunc(slices.Clone(c.OwnAddrs), func(a machine.Addr) bool { return a.Addr() == gateway })
}

// HasOnlyLocalServers reports whether the target is local, or will be for lack of real servers.
func (c Cluster) HasOnlyLocalServers() bool {
	return c.IsTargetLocal() || c.Target == "" && len(c.Services) == 0
}

// ElectsOwner reports whether one director at a time has the role MASTER because it gets the clients.
func (c Cluster) ElectsOwner() bool {
	return c.IsModeSingle() || c.IsModeRouted() && len(c.PreferredDirectors) > 0
}

// IsLocalOnOwner reports whether only a share's owner has its addresses, as under keepalived and
// heartbeat.
func (c Cluster) IsLocalOnOwner() bool {
	return c.HasFullNAT || c.IsModeSingle() && len(c.Source.Groups) > 0
}

// RoutedPrefix returns the network that --address names by its first address, or else v alone.
// In an old configuration a prefix length describes the LAN.
func (c Cluster) RoutedPrefix(v VirtualAddr) netip.Prefix {
	if len(c.VirtualAddrs) > 0 && v.IsFirstOfNetwork() {
		return v.Network()
	}
	return HostPrefix(v.Addr)
}

// ListRoutedPrefixes returns what the directors announce. An address inside one of the networks only
// says where a service is.
func (c Cluster) ListRoutedPrefixes(s *Share) (all []netip.Prefix) {
	var networks []netip.Prefix
	for _, v := range s.Addrs {
		if p := c.RoutedPrefix(v); !p.IsSingleIP() {
			networks = append(networks, p)
		}
	}
	isListed := map[netip.Addr]bool{}
	for _, v := range s.Addrs {
		p := c.RoutedPrefix(v)
		isInsideNetwork := p.IsSingleIP() && slices.ContainsFunc(networks, p.Overlaps)
		if !isInsideNetwork && !isListed[v.Addr] {
			isListed[v.Addr] = true
			all = append(all, p)
		}
	}
	return all
}

func (c Cluster) SuitsFastPath(s *Share) bool {
	return !c.IsTargetLocal() && len(s.Addrs) > 0 && !s.LacksServices && s.NATInside == nil && !c.HasFullNAT
}

// ServersBehindNAT returns the real servers whose replies must pass a director.
func ServersBehindNAT(services ...health.Service) (all []netip.Addr) {
	for _, service := range services {
		for _, s := range service.Servers {
			// A server at the virtual address runs on the director itself.
			if a := s.Addr.Addr(); s.Forward == health.NAT && !a.IsLoopback() && a != service.ID.Addr.Addr() {
				all = append(all, s.Addr.Addr())
			}
		}
	}
	return all
}

// GuessNATGateway returns the virtual address on the servers' LAN that has no service. It returns
// "" unless there is exactly one.
func (c Cluster) GuessNATGateway(servers []netip.Addr) string {
	var candidates []netip.Addr
	for _, v := range c.Source.VirtualAddrs {
		lan, _ := c.FindLAN(v.Addr)
		if len(candidates) < 2 && lan.IsValid() && !c.HasService(v.Addr) && slices.ContainsFunc(servers, lan.Contains) {
			candidates = lists.AppendUnique(candidates, v.Addr)
		}
	}
	if len(candidates) != 1 {
		return ""
	}
	return candidates[0].String()
}

// A Share is a [share] section. In mode single it is one of the old program's groups.
// Otherwise it has the virtual addresses of one interface.
type Share struct {
	Group
	NATInside *NATInside
	NextHops  []netip.Prefix
	// OnPartners has the share with each partner's interfaces, routes, trackers and scripts.
	OnPartners []*Share
	// LacksServices is set if there are virtual services, but none for this share's addresses.
	LacksServices bool
	// HidesOwnPorts is share.accept = false.
	HidesOwnPorts bool
}

// A NATInside describes the real servers' side of a share under LVS-NAT: the address that
// the servers use as their gateway, and the servers' networks.
type NATInside struct {
	VirtualAddr
	Networks []netip.Prefix
}

func (s *Share) HasAddr(a netip.Addr) bool { return ContainsAddr(s.Addrs, a) }

// DistinctAddrs returns each address once, or a link-local one once for each interface. --address
// names an address once for each port.
func (s *Share) DistinctAddrs() (all []VirtualAddr) {
	seen := map[netip.Addr]bool{}
	for _, v := range s.Addrs {
		key := v.Addr
		if v.IsLinkLocalUnicast() {
			key = key.WithZone(v.Device)
		}
		if !seen[key] {
			seen[key], all = true, append(all, v)
		}
	}
	return all
}

// ListForms returns the share as this director has it, and then as each partner has it.
func (s *Share) ListForms() []*Share { return append([]*Share{s}, s.OnPartners...) }

const DNSPort = 53

// ListNamedServices returns the share's addresses that have a port of TCP or UDP.
func (s *Share) ListNamedServices() (all []settings.Service) {
	isListed := map[settings.Service]bool{}
	for _, v := range s.Addrs {
		service := settings.Service{Addr: v.Unmap().WithZone(""), Port: v.Port, IsUDP: v.OtherProtocol == "udp"}
		if v.HasPort() && v.OtherProtocol != "sctp" && !isListed[service] {
			isListed[service] = true
			all = append(all, service)
		}
	}
	return all
}
