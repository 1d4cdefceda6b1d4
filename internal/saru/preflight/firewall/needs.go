package firewall

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"saru/health"
	"saru/internal/saru/lease/transport"
	"saru/internal/saru/settings"
	mirror "saru/internal/syncd/settings"
	"saru/membership"
)

const (
	// probePort is the closed port that directors probe in a family without a TCP service.
	probePort = 9
	// bgpPort is that of RFC 4271, and bfdPort that of RFC 5881.
	bgpPort, bfdPort = 179, 3784
	// multihopBFDPort is that of RFC 5883.
	multihopBFDPort = 4784
	// IPVS gives the service of ftpPort also ftpDataPort and all ports from firstUnprivilegedPort
	// (ip_vs_service_find in net/netfilter/ipvs/ip_vs_ctl.c).
	ftpPort, ftpDataPort, firstUnprivilegedPort = 21, 20, 1024
	// TapInterface is the default of ipvs.Config.Interface.
	TapInterface = "syncd0"
	// injectPort is the default of ipvs.Config.InjectPort.
	injectPort = 8848
)

// A Director has the configurations of one node, and the facts of its machine.
type Director struct {
	Saru *settings.Config
	// Syncd and Checkd are nil if the node does not have that daemon.
	Syncd  *mirror.Settings
	Checkd *Checkd
	// Services are those of checkd's file, and those that IPVS has.
	Services []health.Service

	// AddrsByInterface has the machine's own addresses, with their prefix lengths.
	AddrsByInterface map[string][]netip.Prefix
	// BGPPeers has the hosts with which the machine has a BGP connection now.
	BGPPeers []netip.Addr
	// IPVSUsesConntrack is the sysctl net.ipv4.vs.conntrack.
	IPVSUsesConntrack bool
}

// Checkd has checkd's endpoints, with all names resolved.
type Checkd struct {
	// Listen is invalid for a checkd that is alone.
	Listen      netip.AddrPort
	Peers       []netip.AddrPort
	MetricsAddr string
	// Targets are the hosts that the checks go to.
	Targets []netip.Addr
}

// Openings returns all that the firewall of d must let through, ordered by hook.
func Openings(d *Director) []Opening {
	l := &lister{Director: d}
	l.addSaru()
	l.addSyncd()
	l.addCheckd()
	l.addServices()
	for _, s := range d.Saru.Shares {
		l.addShare(s)
	}
	l.addBasics()
	return slices.Concat(selectHook(l.openings, Input), selectHook(l.openings, Forward), selectHook(l.openings, Output))
}

// Gaps says in sentences what the configuration of d does not tell, so that Openings lacks it.
func Gaps(d *Director) (gaps []string) {
	isLocal := func(s *settings.Share) bool { return s.HasAddresses() && !s.UsesIPVS }
	if slices.ContainsFunc(d.Saru.Shares, isLocal) {
		gaps = append(gaps, "open the ports that this machine's own servers have besides share.services")
	}
	if len(d.Services) == 0 && slices.ContainsFunc(d.Saru.Shares, func(s *settings.Share) bool { return s.HasAddresses() && s.UsesIPVS }) {
		gaps = append(gaps, "no virtual service is known yet; ask again when IPVS has them")
	}
	if d.Syncd != nil && len((&lister{Director: d}).syncdPeers()) == 0 {
		gaps = append(gaps, "syncd's peers are not known; ask again when sync.interface has an address")
	}
	if ports := listExposedMetricsPorts(d); len(ports) > 0 {
		gaps = append(gaps, "open the metrics (TCP "+strings.Join(ports, ", ")+") only to the hosts that read them, since they have no password")
	}
	if mayOmitNodes(d.Saru.Shares[0]) {
		gaps = append(gaps, "if there are nodes that cluster.join does not list, add them; the rules shut them out")
	}
	return gaps
}

// mayOmitNodes reports whether cluster.join looks like a list of first contacts only. The nodes
// learn of each other by gossip, so such a cluster works.
func mayOmitNodes(s *settings.Share) bool {
	if len(s.JoinAddrs) == 0 {
		return false
	}
	return !slices.Contains(s.JoinAddrs, s.BindAddr) || len(s.JoinAddrs) < max(2, len(s.Voters))
}

// A lister collects the openings of a Director.
type lister struct {
	*Director
	openings []Opening
	// usesMulticast is set once an opening has a group.
	usesMulticast bool
}

func (l *lister) add(o Opening) {
	o.Ports = mergePorts(o.Ports)
	o.From = mergeNetworks(o.From)
	o.To = mergeNetworks(o.To)
	l.openings = append(l.openings, o)
}

// addBetweenNodes opens a daemon's ports for its peers, which also send to the group if that is
// valid. The own address is among the peers, so that one set of rules fits all nodes.
func (l *lister) addBetweenNodes(daemon string, ports []Ports, peers []netip.Prefix, group netip.Addr) {
	peers = slices.DeleteFunc(peers, func(p netip.Prefix) bool { return p.Addr().IsLoopback() })
	if len(peers) == 0 {
		return
	}
	l.usesMulticast = l.usesMulticast || group.IsValid()
	l.add(Opening{Purpose: daemon, Hook: Input, Ports: ports, From: peers})
	// A peer may listen on other ports than this node.
	l.add(Opening{Purpose: daemon, Hook: Output, Ports: []Ports{{Protocol: tcp}, {Protocol: udp}}, To: slices.Concat(peers, hosts(group))})
}

// gossipPorts returns a port of gossip, and the next one, which has the daemon's own datagrams.
func gossipPorts(port uint16) []Ports { return []Ports{onePort(tcp, port), {udp, port, port + 1}} }

func (l *lister) nodes() []netip.Prefix {
	first := l.Saru.Shares[0]
	if len(first.JoinAddrs) == 0 && !first.BindAddr.Addr().IsLoopback() {
		// The others join this node, so only their network is known.
		return l.networksOf(l.interfaceOf(first.BindAddr.Addr()), ipv4)
	}
	return append(hostsOf(first.JoinAddrs...), hostsOf(first.BindAddr)...)
}

func (l *lister) interfaceOf(a netip.Addr) string {
	for _, name := range slices.Sorted(maps.Keys(l.AddrsByInterface)) {
		if slices.ContainsFunc(l.AddrsByInterface[name], func(p netip.Prefix) bool { return p.Addr() == a }) {
			return name
		}
	}
	return ""
}

func (l *lister) networksOf(device string, f family) []netip.Prefix {
	return f.filter(l.AddrsByInterface[device])
}

// nodesOn returns the sources of the other nodes' packets on an interface. cluster.join names
// them only if the cluster uses that interface and family.
func (l *lister) nodesOn(device string, f family) []netip.Prefix {
	if f == ipv4 && l.interfaceOf(l.Saru.Shares[0].BindAddr.Addr()) == device {
		return l.nodes()
	}
	return l.networksOf(device, f)
}

func (l *lister) addSaru() {
	var ports []Ports
	var group netip.Addr
	for _, s := range l.Saru.Shares {
		ports = append(ports, gossipPorts(s.BindAddr.Port())...)
		if !s.Mode.IsRouted() {
			group = transport.MulticastGroupOf(membership.ClusterID(s.ClusterName))
		}
	}
	l.addBetweenNodes("saru", ports, l.nodes(), group)
}

func (l *lister) syncdPeers() []netip.Prefix {
	switch c := &l.Syncd.UDP; {
	case len(c.Peers) > 0:
		return hostsOf(c.Peers...)
	case c.IsIPv6():
		return l.nodesOn(c.Interface.Name, ipv6)
	default:
		return l.nodesOn(c.Interface.Name, ipv4)
	}
}

func (l *lister) addSyncd() {
	if l.Syncd == nil {
		return
	}
	c := &l.Syncd.UDP
	ports := []Ports{onePort(tcp, c.Group.Port()), onePort(udp, c.Group.Port())}
	var group netip.Addr
	if len(c.Peers) == 0 {
		group = c.Group.Addr()
	}
	l.addBetweenNodes("syncd", ports, l.syncdPeers(), group)
	l.add(Opening{Purpose: "syncd", Hook: Input, Interface: "lo", Ports: []Ports{onePort(udp, injectPort)}, IsUsual: true, IsAlwaysListed: true})
	if old := l.Syncd.Legacy; old != nil {
		l.usesMulticast = true
		first := old.Group.Port()
		o := Opening{Purpose: "legacy sync", Hook: Output, Interface: old.Interface, To: hostsOf(old.Group), Ports: []Ports{{udp, first, first + uint16(old.PortCount-1)}}}
		l.add(o)
		// No file names the old directors, but they are on that interface's network.
		o.Hook = Input
		o.From = l.networksOf(old.Interface, ipv6)
		if old.Group.Addr().Is4() {
			o.From = l.networksOf(old.Interface, ipv4)
		}
		l.add(o)
	}
	// Their other packets stay on lo.
	l.add(Opening{Purpose: "sync threads", Hook: Output, Interface: TapInterface})
}

func (l *lister) addCheckd() {
	if l.Checkd == nil {
		return
	}
	if c := l.Checkd; c.Listen.IsValid() {
		peers := append(hostsOf(c.Peers...), hostsOf(c.Listen)...)
		if len(c.Peers) == 0 {
			peers = l.nodesOn(l.interfaceOf(c.Listen.Addr()), ipv4)
		}
		l.addBetweenNodes("checkd", gossipPorts(c.Listen.Port()), peers, netip.Addr{})
	}
	// Path checks need nothing more: they read their answers ahead of the firewall, and only
	// their tunnels' packets pass it on the way out.
	if targets := hosts(l.Checkd.Targets...); len(targets) > 0 {
		l.add(Opening{Purpose: "checks", Hook: Output, To: targets})
	}
}

// portsOfService returns the ports that IPVS gives to a service with an address.
func portsOfService(id health.ServiceID) []Ports {
	ports := []Ports{onePort(id.Protocol, id.Addr.Port())}
	if id.Protocol == tcp && id.Addr.Port() == ftpPort {
		ports = append(ports, onePort(tcp, ftpDataPort), Ports{tcp, firstUnprivilegedPort, 1<<16 - 1})
	}
	return ports
}

// A portMap has ports by address.
type portMap map[netip.Addr][]Ports

// addGrouped adds a copy of o for each set of addresses that have the same ports.
func (l *lister) addGrouped(o Opening, m portMap) {
	var groups []*Opening
	groupByPorts := map[string]*Opening{}
	for _, a := range slices.SortedFunc(maps.Keys(m), netip.Addr.Compare) {
		o.Ports = mergePorts(m[a])
		key := fmt.Sprint(o.Ports)
		if groupByPorts[key] == nil {
			groupByPorts[key] = new(o)
			groups = append(groups, groupByPorts[key])
		}
		if g := groupByPorts[key]; o.HasSourcePorts {
			g.From = append(g.From, hosts(a)...)
		} else {
			g.To = append(g.To, hosts(a)...)
		}
	}
	for _, g := range groups {
		l.add(*g)
	}
}

// addServices opens the virtual services. IPVS takes clients' packets behind the input hook's
// filter, as if this machine served them, and sends them on through the output hook. Under NAT
// it translates the replies behind the forward hook's filter.
func (l *lister) addServices() {
	clients, replies := map[bool]portMap{false: {}, true: {}}, portMap{}
	var destinations []netip.Prefix
	hasTunnel, isMarkListed := false, map[uint32]bool{}
	for _, service := range l.Services {
		id, servers := service.ID, slices.Clone(service.Servers)
		if service.Fallback != nil {
			servers = append(servers, health.Server{Real: *service.Fallback})
		}
		mayBeInvalid := !l.IPVSUsesConntrack
		for _, s := range servers {
			a := s.Addr.Addr()
			destinations, hasTunnel = append(destinations, hosts(a)...), hasTunnel || s.Forward == health.Tunneling
			switch {
			case s.Forward != health.NAT:
				mayBeInvalid = true
			case a.IsLoopback():
			case id.Mark != 0:
				replies[a] = append(replies[a], Ports{Protocol: tcp}, Ports{Protocol: udp}, Ports{Protocol: "sctp"})
			case len(portsOfService(id)) > 1:
				replies[a] = append(replies[a], Ports{Protocol: tcp})
			default:
				replies[a] = append(replies[a], onePort(id.Protocol, s.Addr.Port()))
			}
		}
		if l.isUnderFullNAT(service) {
			mayBeInvalid = false
		}
		if a := id.Addr.Addr(); id.Mark == 0 {
			clients[mayBeInvalid][a], destinations = append(clients[mayBeInvalid][a], portsOfService(id)...), append(destinations, hosts(a)...)
		} else if !isMarkListed[id.Mark] {
			isMarkListed[id.Mark] = true
			l.add(Opening{Purpose: "clients", Hook: Input, Mark: id.Mark, To: l.virtualAddrs(), MayBeInvalid: mayBeInvalid})
		}
	}
	for _, mayBeInvalid := range []bool{true, false} {
		l.addGrouped(Opening{Purpose: "clients", Hook: Input, MayBeInvalid: mayBeInvalid}, clients[mayBeInvalid])
	}
	l.addGrouped(Opening{Purpose: "NAT replies", Hook: Forward, HasSourcePorts: true, MayBeInvalid: !l.IPVSUsesConntrack}, replies)
	if hasTunnel {
		// A router says so if a tunnel's packet is too large. It is related to no tracked connection.
		l.add(Opening{Purpose: "tunnel errors", Hook: Input, Ports: allICMP})
	}
	if len(destinations) > 0 {
		l.add(Opening{Purpose: "real servers", Hook: Output, To: destinations})
	}
}

func hasNATServer(s health.Service) bool {
	return slices.ContainsFunc(s.Servers, func(r health.Server) bool { return r.Forward == health.NAT })
}

// isServiceOf takes a firewall mark for a service of every share.
func isServiceOf(s *settings.Share, service health.Service) bool {
	return service.ID.Mark != 0 || s.IsVIP(service.ID.Addr.Addr())
}

func (l *lister) isUnderFullNAT(service health.Service) bool {
	return hasNATServer(service) && slices.ContainsFunc(l.Saru.Shares, func(s *settings.Share) bool { return s.HasFullNAT && isServiceOf(s, service) })
}

// tracksErrors reports whether connection tracking must see the ICMP errors of a share's connections.
// It translates the addresses that they quote, under full NAT and under an operator's masquerading.
func (l *lister) tracksErrors(s *settings.Share) bool {
	isUnderNAT := func(service health.Service) bool { return isServiceOf(s, service) && hasNATServer(service) }
	return !s.UsesIPVS || s.HasFullNAT || l.IPVSUsesConntrack && slices.ContainsFunc(l.Services, isUnderNAT)
}

var allICMP = []Ports{{Protocol: icmp}, {Protocol: icmpv6}}

func (l *lister) virtualAddrs() (all []netip.Prefix) {
	for _, s := range l.Saru.Shares {
		all = append(all, s.VIPs...)
	}
	return all
}

func (l *lister) addShare(s *settings.Share) {
	if !s.HasAddresses() {
		return
	}
	// A server often listens at all addresses, also at one that is added later without a service's name.
	var ports []Ports
	for _, v := range s.NamedServices() {
		port := onePort(tcp, v.Port)
		if v.IsUDP {
			port = onePort(udp, v.Port)
		}
		if !slices.Contains(ports, port) {
			ports = append(ports, port)
		}
	}
	if len(ports) > 0 {
		l.add(Opening{Purpose: "clients", Hook: Input, Ports: ports, To: s.VIPs})
	}
	// IPVS passes errors on to the real servers, whose path MTU discovery needs them.
	l.add(Opening{Purpose: "clients", Hook: Input, Ports: allICMP, To: s.VIPs, MayBeInvalid: !l.tracksErrors(s)})
	l.add(Opening{Purpose: "clients", Hook: Output, From: s.VIPs})
	l.add(Opening{Purpose: "clients", Hook: Output, To: s.VIPs})
	if len(s.NextHops) > 0 {
		// Some routers use a next hop only while it answers pings.
		l.add(Opening{Purpose: "next hops", Hook: Input, Ports: allICMP, To: s.NextHops})
	}
	if s.ProbeMode != settings.ProbeOff && !s.Mode.IsRouted() {
		var probers, targets []netip.Prefix
		for _, f := range []family{ipv4, ipv6} {
			if from, to := l.nodesOn(s.Interface, f), f.filter(s.VIPsOn(s.Interface)); len(from) > 0 && len(to) > 0 {
				probers, targets = append(probers, from...), append(targets, to...)
			}
		}
		if len(probers) > 0 {
			l.add(Opening{Purpose: "probes", Hook: Input, Ports: []Ports{onePort(tcp, probePort)}, From: probers, To: targets})
		}
	}
	if in := s.RealServerSide; in != nil {
		l.add(Opening{Purpose: "NAT outbound", Hook: Forward, Interface: in.Interface, From: in.Networks})
	}
	if s.FitPort != 0 && len(l.BGPPeers) == 0 {
		l.addBalancer(s)
	}
	// With an election a program moves the address, and no router is involved.
	if s.Mode.IsRouted() && !s.ElectsOwner() && !l.has("BGP") {
		l.addRouters()
	}
}

func (l *lister) has(purpose string) bool {
	return slices.ContainsFunc(l.openings, func(o Opening) bool { return o.Purpose == purpose })
}

// addRouters opens BGP for the directly connected networks, since saru does not know the
// routers. Link-local addresses count, because BGP may run over them. The director may open a
// session to any host, such as a route server in another subnet, which is known from then on.
//
// BFD has no source, so that the rules also fit a director in another subnet. The routing daemon
// refuses packets that have passed a router, by their TTL (RFC 5881).
func (l *lister) addRouters() {
	var neighbours []netip.Prefix
	for _, addrs := range l.AddrsByInterface {
		neighbours = append(neighbours, addrs...)
	}
	bfd := []Ports{onePort(udp, bfdPort)}
	multihop := []Ports{onePort(tcp, bgpPort), onePort(udp, multihopBFDPort)}
	l.add(Opening{Purpose: "BGP", Hook: Input, Ports: []Ports{onePort(tcp, bgpPort)}, From: neighbours})
	l.add(Opening{Purpose: "BFD", Hook: Input, Ports: bfd})
	l.add(Opening{Purpose: "BGP and BFD", Hook: Output, Ports: slices.Concat(multihop, bfd)})
	distant := slices.DeleteFunc(slices.Clone(l.BGPPeers), func(a netip.Addr) bool {
		return slices.ContainsFunc(neighbours, func(p netip.Prefix) bool { return p.Contains(a) })
	})
	if len(distant) > 0 {
		l.add(Opening{Purpose: "multihop BGP", Hook: Input, Ports: multihop, From: hosts(distant...)})
	}
}

// listExposedMetricsPorts returns the ports of the metrics that listen beyond loopback.
func listExposedMetricsPorts(d *Director) (ports []string) {
	var addrs []string
	for _, s := range d.Saru.Shares {
		addrs = append(addrs, s.MetricsAddr)
	}
	if d.Syncd != nil {
		addrs = append(addrs, d.Syncd.MetricsAddr)
	}
	if d.Checkd != nil {
		addrs = append(addrs, d.Checkd.MetricsAddr)
	}
	for _, text := range addrs {
		if at, err := netip.ParseAddrPort(text); err == nil && !at.Addr().IsLoopback() {
			ports = append(ports, fmt.Sprint(at.Port()))
		}
	}
	return ports
}

// azureProber is the source of the health checks of all Azure's load balancers.
var azureProber = netip.MustParseAddr("168.63.129.16")

// addBalancer opens /fit. At the virtual addresses its port has nothing else. At the director's own
// address it also has the metrics, and so stays closed to the clients beyond the director's network.
func (l *lister) addBalancer(s *settings.Share) {
	fit := []Ports{onePort(tcp, s.FitPort)}
	l.add(Opening{Purpose: "balancer", Hook: Input, Ports: fit, To: s.VIPs})
	if at, err := netip.ParseAddrPort(s.MetricsAddr); err == nil && at.Port() == s.FitPort {
		from := slices.Concat(l.AddrsByInterface[l.interfaceOf(at.Addr())], hosts(azureProber))
		l.add(Opening{Purpose: "balancer", Hook: Input, Ports: fit, From: from, To: hosts(l.addrsOnAllNodes(at.Addr())...)})
	}
}

// addrsOnAllNodes returns an address of this node. To the one in cluster.join it adds those of the
// other nodes, so that one set of rules fits all.
func (l *lister) addrsOnAllNodes(own netip.Addr) []netip.Addr {
	all := []netip.Addr{own}
	if first := l.Saru.Shares[0]; own == first.BindAddr.Addr() {
		for _, at := range first.JoinAddrs {
			all = append(all, at.Addr())
		}
	}
	return all
}

// neighbourDiscoveryTypes are those of multicast listeners (RFC 2710), without which a switch
// withholds the solicitations, and of routers and neighbours (RFC 4861).
var neighbourDiscoveryTypes = []Ports{{icmpv6, 130, 136}}

// addBasics adds what any host needs, since the rules must suffice in an empty firewall.
func (l *lister) addBasics() {
	usesIPv6, forwards := len(familiesOf(l.openings)) > 1, len(selectHook(l.openings, Forward)) > 0
	for _, hook := range []Hook{Input, Output} {
		if l.usesMulticast {
			// A switch that gets no answer to its queries stops passing the groups on.
			l.add(Opening{Purpose: "multicast", Hook: hook, Ports: []Ports{{Protocol: igmp}}})
		}
		if usesIPv6 {
			l.add(Opening{Purpose: "neighbour discovery", Hook: hook, Ports: neighbourDiscoveryTypes, IsUsual: true})
		}
		l.add(Opening{Purpose: "loopback", Hook: hook, Interface: "lo", IsUsual: true})
		l.add(Opening{Purpose: "replies", Hook: hook, IsReply: true, IsUsual: true})
	}
	if forwards {
		l.add(Opening{Purpose: "replies", Hook: Forward, IsReply: true, IsUsual: true})
	}
	l.add(Opening{Purpose: "pings and errors", Hook: Output, Ports: []Ports{{Protocol: icmp}}})
	if usesIPv6 {
		l.add(Opening{Purpose: "pings and errors", Hook: Output, Ports: []Ports{{Protocol: icmpv6}}, IsUsual: true})
	}
}
