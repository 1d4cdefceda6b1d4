package setup

import (
	"context"
	"encoding/hex"
	"net/netip"
	"regexp"
	"slices"
	"strings"

	"saru/health"
	"saru/internal/base/printable"
	"saru/internal/check/checkspec"
	checks "saru/internal/checkd/settings"
	"saru/internal/config"
)

// This file makes virtual services from --address and --servers.

const protocolTCP = "tcp"

var (
	lengthAndPortPattern = regexp.MustCompile(`^\d+:`)
	serversFlagLocation  = checks.FileLine{File: "--servers"}
	addressFlagLocation  = checks.FileLine{File: "--address"}
)

// trimMisplacedSuffixes keeps values of --address such as 10.9.0.100/24:80 and 10.9.0.100/udp
// working where they did in 0.2.0, which took the address alone. --servers has always needed a port.
func (r *Request) trimMisplacedSuffixes(s *importedConfig) {
	if len(r.Servers) > 0 || r.isRouted() {
		return
	}
	r.VirtualAddrs = slices.Clone(r.VirtualAddrs)
	for i, text := range r.VirtualAddrs {
		host, rest, _ := strings.Cut(text, "/")
		if _, err := netip.ParseAddr(host); err != nil || !lengthAndPortPattern.MatchString(rest) && !isProtocolName(rest) {
			continue
		}
		r.VirtualAddrs[i] = host
		s.trimmedAddrs = append(s.trimmedAddrs, text)
	}
}

func isProtocolName(text string) bool {
	return slices.Contains([]string{protocolTCP, "udp", "sctp"}, strings.ToLower(text))
}

// applyAddressFlag replaces the virtual addresses by those of --address, if there are any.
func (ic *importedConfig) applyAddressFlag(texts []string) error {
	if len(texts) == 0 {
		return nil
	}
	ic.virtualAddrs = nil
	for _, text := range texts {
		endpoint, rest, hasSlash := strings.Cut(text, "/")
		protocol, hasPort := "", false
		if at, err := netip.ParseAddrPort(endpoint); err == nil {
			hasPort = at.Port() != 0
		}
		switch isProtocol := isProtocolName(rest); {
		case lengthAndPortPattern.MatchString(rest), hasPort && hasSlash && rest != "" && strings.Trim(rest, "0123456789") == "":
			return config.Invalidf("--address %q: give either a prefix length or a port, as in 10.9.7.0/24 or 10.9.0.100:80", text)
		case hasPort && hasSlash && !isProtocol:
			return config.Invalidf("--address %q: the protocol is tcp, udp or sctp, as in 10.9.0.100:53/udp", text)
		case isProtocol && !hasPort:
			return config.Invalidf("--address %q: a protocol needs a port, as in 10.9.0.100:53/udp or [2001:db8::100]:53/udp", text)
		case isProtocol:
			text, protocol = endpoint, strings.TrimPrefix(strings.ToLower(rest), protocolTCP)
		}
		ic.addVirtualAddr(addressFlagLocation, text)
		if protocol != "" {
			ic.virtualAddrs[len(ic.virtualAddrs)-1].otherProtocol = protocol
		}
	}
	ic.replaceGroupAddrs()
	return ic.Err()
}

// applyServersFlag gives the real servers of --servers to all virtual addresses.
func (ic *importedConfig) applyServersFlag(ctx context.Context, m *Machine, r *Request) error {
	if len(r.Servers) == 0 {
		return nil
	}
	if len(ic.services) > 0 || r.Target == targetLocal {
		return config.Invalidf("--servers goes neither with --target local nor with the services of --from; leave one out")
	}
	hasService := slices.ContainsFunc(ic.virtualAddrs, virtualAddr.hasPort)
	lacksPort := func(v virtualAddr) bool {
		// Under full NAT, an address without a port is the source on the real servers' LAN.
		hasOtherPurpose := r.HasFullNAT || r.isRouted() && v.isFirstOfNetwork()
		return !v.hasPort() && !(hasService && hasOtherPurpose)
	}
	if i := slices.IndexFunc(ic.virtualAddrs, lacksPort); i >= 0 {
		return blame(config.Invalidf("--servers needs the service's port, as in --address %v", netip.AddrPortFrom(ic.virtualAddrs[i].Addr, 80)), askAddress)
	}
	ic.checkdConfig.Services = nil
	hasBothFamilies := slices.ContainsFunc(ic.virtualAddrs, func(v virtualAddr) bool { return v.Is6() != ic.virtualAddrs[0].Is6() })
	for _, v := range ic.virtualAddrs {
		if v.port == 0 {
			continue
		}
		servers := checks.StringList(slices.Clone(r.Servers))
		if own := selectFamily(servers, v.Is6()); hasBothFamilies && len(own) > 0 {
			servers = own
		}
		i := slices.IndexFunc(ic.checkdConfig.Services, func(service *checks.Service) bool {
			return service.Protocol == v.otherProtocol && slices.Equal(service.Servers, servers)
		})
		if i < 0 {
			i, ic.checkdConfig.Services = len(ic.checkdConfig.Services), append(ic.checkdConfig.Services, ic.newService(m, r, v.otherProtocol, servers))
		}
		service := ic.checkdConfig.Services[i]
		service.Listen = appendUnique(service.Listen, netip.AddrPortFrom(v.Addr, v.port).String())
	}
	if err := ic.buildServices(ctx, m, &checks.Report{OmitsIgnoredPorts: true}); err != nil {
		return blame(err, askServers)
	}
	if r.NATGateway == valueNone && !r.HasFullNAT && !r.hasNoFilter() {
		ic.addRemarkf(checkdFileName, "with --gateway none the real servers get direct routing; for NAT without a gateway, use --full_nat")
	}
	ic.explainIgnoredPorts(r)
	return nil
}

// selectFamily returns the servers of one address family. A name stands for both.
func selectFamily(servers checks.StringList, is6 bool) checks.StringList {
	return slices.DeleteFunc(slices.Clone(servers), func(text string) bool {
		// checkd's reader reports a wrong port.
		hosts, _, _ := checks.SplitPort(text)
		first, _, _ := strings.Cut(hosts, "-")
		a, err := netip.ParseAddr(first)
		return err == nil && a.Is6() != is6
	})
}

func (ic *importedConfig) newService(m *Machine, r *Request, otherProtocol string, servers checks.StringList) *checks.Service {
	service := &checks.Service{SectionOrigin: checks.SectionOrigin{Start: serversFlagLocation}, Protocol: otherProtocol, Servers: servers}
	switch otherProtocol {
	case "":
		service.CheckNames = ic.addConnectCheck()
	case "udp":
		service.CheckNames = ic.addUDPCheck(servers)
	default:
		ic.addRemarkf(checkdFileName, "no check speaks %s; add one that tests the servers' program; see checks-protocols.md", strings.ToUpper(otherProtocol))
	}
	if r.HasFullNAT || r.NATGateway != "" && r.NATGateway != valueNone {
		service.ForwardingMethod = "nat"
	}
	if r.isRouted() {
		service.ForwardingMethod = "tun"
	}
	return service
}

// addUDPCheck returns the name of a check for the UDP services. It spells the query for DNS out
// only if the check could not tell from a server's port that it should send one.
func (ic *importedConfig) addUDPCheck(servers checks.StringList) checks.StringList {
	udp := new(health.UDP)
	hasUnknownProtocol := func(v virtualAddr) bool { return v.otherProtocol == "udp" && !checkspec.IsDNSPort(v.port) }
	hasOtherPort := func(server string) bool {
		// checkd's reader reports a wrong port.
		_, port, _ := checks.SplitPort(server)
		return port != 0 && !checkspec.IsDNSPort(port)
	}
	remark := "the udp check can take a minute to notice a dead host, and tests no answer; replace it with a dns check for one of your names"
	switch {
	case slices.ContainsFunc(ic.virtualAddrs, hasUnknownProtocol):
		remark = "the udp check can take a minute to notice a dead host, and a UDP proxy may blame its own servers for the empty datagrams; give it a request and a reply, or use a dns check"
	case slices.ContainsFunc(servers, hasOtherPort):
		udp.Payload = hex.EncodeToString([]byte(checkspec.DNSQuery))
	}
	ic.addRemarkf(checkdFileName, "%s; see checks-protocols.md", remark)
	return checks.StringList{ic.checkdConfig.AddCheck(&checks.Check{UDP: udp})}
}

// explainIgnoredPorts adds a task for servers with another port than their service's.
// Whoever types such a port expects clients to go there.
func (ic *importedConfig) explainIgnoredPorts(r *Request) {
	remedy := "or use NAT, with --gateway or --full_nat"
	if r.hasNoFilter() {
		remedy = "since mode " + r.Mode + " has no NAT"
	}
	for _, text := range r.Servers {
		// buildServices has accepted the port.
		hosts, port, _ := checks.SplitPort(text)
		i := slices.IndexFunc(ic.virtualAddrs, func(v virtualAddr) bool { return v.hasPort() && v.port != port })
		if port != 0 && i >= 0 && len(serversBehindNAT(ic.services...)) == 0 {
			ic.addTaskf(serversFlagLocation, "%s gets clients on port %d, and only its check goes to %d, because only NAT changes ports; make it listen on %[2]d, %[4]s",
				hosts, ic.virtualAddrs[i].port, port, remedy)
		}
	}
}

// noteServersOffLAN adds a task if direct routing cannot reach a real server.
func (cs *clusterSpec) noteServersOffLAN() {
	if cs.Target == targetLocal || cs.isRouted() {
		return
	}
	var far []string
	isListed := map[netip.Addr]bool{}
	for _, service := range cs.services {
		for _, server := range service.Servers {
			a := server.Addr.Addr()
			if _, isNear := longestPrefixMatch(cs.ownAddrs, a); server.Forward != health.DirectRouting || isNear || isListed[a] || !a.IsGlobalUnicast() {
				continue
			}
			// While the old program runs, a virtual address may be all that leads to a network.
			if !slices.ContainsFunc(cs.virtualAddrs, func(v virtualAddr) bool { return v.Addr == a || v.prefixLen > 0 && v.network().Contains(a) }) {
				isListed[a], far = true, append(far, a.String())
			}
		}
	}
	if len(far) > 0 {
		cs.addTaskf(inFile(checkdFileName), `direct routing cannot reach %s: this director has no address in that network; correct the address, or set forward = "tun" for a server behind a router`,
			printable.JoinAbbreviated(far))
	}
}
