package read

import (
	"context"
	"encoding/hex"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"saru/health"
	"saru/internal/base/lists"
	"saru/internal/check/checkspec"
	checks "saru/internal/checkd/settings"
	"saru/internal/command/setup/machine"
	"saru/internal/command/setup/request"
	"saru/internal/command/setup/spec"
	"saru/internal/config"
)

// This file makes virtual services from --address and --servers.

var (
	lengthAndPortPattern = regexp.MustCompile(`^\d+:`)
	serversFlagLocation  = checks.FileLine{File: "--servers"}
)

// trimMisplacedSuffixes keeps values of --address such as 10.9.0.100/24:80 and 10.9.0.100/udp
// working where they did in 0.2.0, which took the address alone. --servers has always needed a port.
func trimMisplacedSuffixes(r *request.Request) {
	if len(r.Servers) > 0 || r.IsModeRouted() {
		return
	}
	r.VirtualAddrs = slices.Clone(r.VirtualAddrs)
	for i, text := range r.VirtualAddrs {
		host, rest, _ := strings.Cut(text, "/")
		if _, err := netip.ParseAddr(host); err != nil || !lengthAndPortPattern.MatchString(rest) && !isProtocolName(rest) {
			continue
		}
		r.VirtualAddrs[i] = host
		r.TrimmedAddrs = append(r.TrimmedAddrs, text)
	}
}

func isProtocolName(text string) bool {
	return slices.Contains([]string{spec.ProtocolTCP, "udp", "sctp"}, strings.ToLower(text))
}

// applyAddressFlag replaces the virtual addresses by those of --address, if there are any.
func applyAddressFlag(src *spec.Source, texts []string) error {
	if len(texts) == 0 {
		return nil
	}
	src.VirtualAddrs = nil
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
			text, protocol = endpoint, strings.TrimPrefix(strings.ToLower(rest), spec.ProtocolTCP)
		}
		addVirtualAddr(src, spec.AddressFlagLocation, text)
		if protocol != "" {
			src.VirtualAddrs[len(src.VirtualAddrs)-1].OtherProtocol = protocol
		}
	}
	replaceGroupAddrs(src)
	return src.Err()
}

// applyServersFlag gives the real servers of --servers to all virtual addresses.
func applyServersFlag(ctx context.Context, src *spec.Source, m *machine.Machine, r *request.Request) error {
	if len(r.Servers) == 0 {
		return nil
	}
	if len(src.Services) > 0 || r.IsTargetLocal() {
		return config.Invalidf("--servers goes neither with --target local nor with the services of --from; leave one out")
	}
	hasService := slices.ContainsFunc(src.VirtualAddrs, spec.VirtualAddr.HasPort)
	lacksPort := func(v spec.VirtualAddr) bool {
		// Under full NAT, an address without a port is the source on the real servers' LAN.
		hasOtherPurpose := r.HasFullNAT || r.IsModeRouted() && v.IsFirstOfNetwork()
		return !v.HasPort() && !(hasService && hasOtherPurpose)
	}
	if i := slices.IndexFunc(src.VirtualAddrs, lacksPort); i >= 0 {
		return request.Blame(config.Invalidf("--servers needs the service's port, as in --address %v", netip.AddrPortFrom(src.VirtualAddrs[i].Addr, 80)), request.AskAddress)
	}
	src.CheckdConfig.Services = nil
	hasBothFamilies := slices.ContainsFunc(src.VirtualAddrs, func(v spec.VirtualAddr) bool { return v.Is6() != src.VirtualAddrs[0].Is6() })
	for _, v := range src.VirtualAddrs {
		if v.Port == 0 {
			continue
		}
		servers := checks.StringList(slices.Clone(r.Servers))
		if own := selectFamily(servers, v.Is6()); hasBothFamilies && len(own) > 0 {
			servers = own
		}
		isFTP := v.Port == ftpPort && v.OtherProtocol == ""
		i := slices.IndexFunc(src.CheckdConfig.Services, func(service *checks.Service) bool {
			isForFTP := service.PersistenceTimeout != 0
			return service.Protocol == v.OtherProtocol && slices.Equal(service.Servers, servers) && isForFTP == isFTP
		})
		if i < 0 {
			i, src.CheckdConfig.Services = len(src.CheckdConfig.Services), append(src.CheckdConfig.Services, newService(src, r, v.OtherProtocol, servers))
		}
		service := src.CheckdConfig.Services[i]
		if isFTP {
			keepFTPClientsOnTheirServer(service)
		}
		service.Listen = lists.AppendUnique(service.Listen, netip.AddrPortFrom(v.Addr, v.Port).String())
	}
	if err := src.BuildServices(ctx, m, &checks.Report{OmitsIgnoredPorts: true}); err != nil {
		return request.Blame(err, request.AskServers)
	}
	if r.NATGateway == request.None && !r.HasFullNAT && !r.HasNoFilter() {
		src.Remarkf(spec.InCheckdFile, "with --gateway none the real servers get direct routing; for NAT without a gateway, use --full_nat")
	}
	explainIgnoredPorts(src, r)
	return nil
}

const (
	ftpPort        = 21
	ftpPersistence = 5 * time.Minute
)

// keepFTPClientsOnTheirServer makes IPVS take the data connections too, which it does for a persistent service
// on port 21. The kernel discards a mirrored template of such a service, so after a failover the next
// director must find the same server by the client's address.
func keepFTPClientsOnTheirServer(service *checks.Service) {
	service.PersistenceTimeout = config.Duration(ftpPersistence)
	service.Scheduler = "mh"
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

func newService(src *spec.Source, r *request.Request, otherProtocol string, servers checks.StringList) *checks.Service {
	service := &checks.Service{Start: serversFlagLocation, Protocol: otherProtocol, Servers: servers}
	switch otherProtocol {
	case "":
		service.CheckNames = src.AddConnectCheck()
	case "udp":
		service.CheckNames = addUDPCheck(src, servers)
	default:
		src.Remarkf(spec.InCheckdFile, "no check speaks %s; add one that tests the servers' program; see checks-protocols.md", strings.ToUpper(otherProtocol))
	}
	if r.HasFullNAT || r.HasGateway() {
		service.ForwardingMethod = "nat"
	}
	if r.IsModeRouted() {
		service.ForwardingMethod = "tun"
	}
	return service
}

// addUDPCheck returns the name of a check for the UDP services. It spells the query for DNS out
// only if the check could not tell from a server's port that it should send one.
func addUDPCheck(src *spec.Source, servers checks.StringList) checks.StringList {
	udp := new(health.UDP)
	hasUnknownProtocol := func(v spec.VirtualAddr) bool { return v.OtherProtocol == "udp" && !checkspec.IsDNSPort(v.Port) }
	hasOtherPort := func(server string) bool {
		// checkd's reader reports a wrong port.
		_, port, _ := checks.SplitPort(server)
		return port != 0 && !checkspec.IsDNSPort(port)
	}
	remark := "the udp check can take a minute to notice a dead host, and tests no answer; replace it with a dns check for one of your names"
	switch {
	case slices.ContainsFunc(src.VirtualAddrs, hasUnknownProtocol):
		remark = "the udp check can take a minute to notice a dead host, and a UDP proxy may blame its own servers for the empty datagrams; give it a request and a reply, or use a dns check"
	case slices.ContainsFunc(servers, hasOtherPort):
		udp.Payload = hex.EncodeToString([]byte(checkspec.DNSQuery))
	}
	src.Remarkf(spec.InCheckdFile, "%s; see checks-protocols.md", remark)
	return checks.StringList{src.CheckdConfig.AddCheck(&checks.Check{UDP: udp})}
}

// explainIgnoredPorts adds a task for servers with another port than their service's.
// Whoever types such a port expects clients to go there.
func explainIgnoredPorts(src *spec.Source, r *request.Request) {
	remedy := "or use NAT, with --gateway or --full_nat"
	if r.HasNoFilter() {
		remedy = "since mode " + r.Mode + " has no NAT"
	}
	for _, text := range r.Servers {
		// BuildServices has accepted the port.
		hosts, port, _ := checks.SplitPort(text)
		i := slices.IndexFunc(src.VirtualAddrs, func(v spec.VirtualAddr) bool { return v.HasPort() && v.Port != port })
		if port != 0 && i >= 0 && len(spec.ServersBehindNAT(src.Services...)) == 0 {
			src.Taskf(serversFlagLocation, "%s gets clients on port %d, and only its check goes to %d, because only NAT changes ports; make it listen on %[2]d, %[4]s",
				hosts, src.VirtualAddrs[i].Port, port, remedy)
		}
	}
}

// addVirtualAddr adds a virtual address. The text may end with a port or with a prefix length.
func addVirtualAddr(src *spec.Source, at checks.FileLine, text string) {
	host, rest, _ := strings.Cut(text, "/")
	length, _, _ := strings.Cut(rest, "/")
	// haresources may have an interface in place of the length.
	bits, _ := strconv.Atoi(length)
	if a, err := netip.ParseAddrPort(text); err == nil {
		src.VirtualAddrs = append(src.VirtualAddrs, spec.VirtualAddr{Addr: a.Addr(), Port: a.Port(), At: at})
	} else if a, err := netip.ParseAddr(host); err == nil {
		src.VirtualAddrs = append(src.VirtualAddrs, spec.VirtualAddr{Addr: a, PrefixLen: bits, At: at})
	} else {
		src.Errorf(at, "%q is not an IP address such as 10.9.0.100", text)
	}
}

// replaceGroupAddrs makes the groups have just the addresses of --address. An address that the
// old configuration has too keeps its group and its options. The first group gets the others.
func replaceGroupAddrs(src *spec.Source) {
	if len(src.Groups) == 0 {
		return
	}
	kept := make([][]spec.VirtualAddr, len(src.Groups))
	for i, v := range src.VirtualAddrs {
		n := slices.IndexFunc(src.Groups, func(g *spec.Group) bool { return spec.ContainsAddr(g.Addrs, v.Addr) })
		if n >= 0 {
			addrs := src.Groups[n].Addrs
			port := v.Port
			protocol := v.OtherProtocol
			v = addrs[slices.IndexFunc(addrs, func(old spec.VirtualAddr) bool { return old.Addr == v.Addr })]
			v.Port, v.OtherProtocol = port, protocol
		}
		src.VirtualAddrs[i], kept[max(n, 0)] = v, append(kept[max(n, 0)], v)
	}
	var groups []*spec.Group
	for i, g := range src.Groups {
		if len(g.Addrs) > 0 && len(kept[i]) == 0 {
			src.Remarkf(g.At, "%s is left out, because --address names none of its addresses", g.Name)
			continue
		}
		g.Addrs, groups = kept[i], append(groups, g)
	}
	src.Groups = groups
}
