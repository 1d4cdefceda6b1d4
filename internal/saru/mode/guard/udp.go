package guard

import (
	"encoding/binary"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"saru/internal/kernel/nftable"
)

const (
	// AllPorts is the port of a service that may get any port. It stands for all virtual addresses.
	AllPorts = 0
	// maxUDPServices is how many services the table lists. Beyond that it guards all ports.
	maxUDPServices = 1024
	// lostServiceMemory is how long a service stays guarded after it is gone. By then the routers have
	// moved the flows, or no director serves them, and a client is better off with a refusal.
	lostServiceMemory = 10 * time.Second
)

// udpTargets says for what "port unreachable" is held.
type udpTargets struct {
	hasAllPorts bool
	// services is sorted, and empty with hasAllPorts.
	services []netip.AddrPort
}

// SetUDPServices makes the guard hold "port unreachable" for the services that are served now. Call it
// regularly: it keeps a former service for a while, which needs the guard just when it is gone.
func (g *Guard) SetUDPServices(now time.Time, served []netip.AddrPort) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	lostAt := map[netip.AddrPort]time.Time{}
	for service, at := range g.lostAtByService {
		if at.IsZero() {
			at = now
		}
		if now.Sub(at) < lostServiceMemory {
			lostAt[service] = at
		}
	}
	for _, service := range served {
		lostAt[service] = time.Time{}
	}
	g.lostAtByService = lostAt
	next := udpTargets{services: slices.SortedFunc(maps.Keys(lostAt), netip.AddrPort.Compare)}
	takesAllPorts := func(service netip.AddrPort) bool { return service.Port() == AllPorts }
	if len(next.services) > maxUDPServices || slices.ContainsFunc(next.services, takesAllPorts) {
		next = udpTargets{hasAllPorts: true}
	}
	isUnchanged := next.hasAllPorts == g.udp.hasAllPorts && slices.Equal(next.services, g.udp.services)
	if g.nft == nil || isUnchanged {
		return nil
	}
	g.udp = next
	return g.update()
}

// udpSets has the udpTargets of one version of IP.
type udpSets struct {
	is4 bool
	// services has pairs of an address and a port, and withAllPorts has ranges of addresses.
	services, withAllPorts *nftables.Set
}

// addUDPChain adds the chain that holds "port unreachable", and returns the rules that lead there.
func (l *layout) addUDPChain(v ipVersion, quoted answerFields) []rule {
	// The length and the checksum, which follow the ports, differ within a flow.
	quoted.hasNumber = false
	addrLen := v.addrType.Bytes
	addr := &expr.Payload{DestRegister: keyReg, Base: transport, Offset: quoted.vipOffset, Len: addrLen}
	port := &expr.Payload{DestRegister: keyReg + addrLen/4, Base: transport, Offset: quoted.portsOffset + 2, Len: 2}
	sets := udpSets{
		is4:          v.nfproto == unix.NFPROTO_IPV4,
		services:     &nftables.Set{Name: "services_udp_" + v.name, KeyType: nftables.MustConcatSetType(v.addrType, nftables.TypeInetService)},
		withAllPorts: &nftables.Set{Name: "all_ports_udp_" + v.name, KeyType: v.addrType, Interval: true},
	}
	service := nftable.ListKeyAs(sets.services.KeyType, addr, port)
	l.udpSets = append(l.udpSets, sets)
	isRefusal := slices.Concat(
		nftable.MatchMeta(expr.MetaKeyL4PROTO, v.icmp), nftable.MatchMeta(expr.MetaKeyNFPROTO, v.nfproto),
		nftable.MatchBytes(transport, 0, expr.CmpOpEq, v.closedPort...),
		nftable.MatchBytes(transport, icmpQuotedOffset+v.protocolOffset, expr.CmpOpEq, unix.IPPROTO_UDP))
	hold := l.holdAnswers("udp_"+v.name, v, quoted, udpMemoryAfterDelay)
	return []rule{
		slices.Concat(isRefusal, service, rule{&expr.Lookup{SourceRegister: keyReg, SetName: sets.services.Name}}, hold),
		slices.Concat(isRefusal, nftable.ListKeyAs(v.addrType, addr), rule{&expr.Lookup{SourceRegister: keyReg, SetName: sets.withAllPorts.Name}}, hold),
	}
}

// content returns the sets with their elements.
func (s udpSets) content(vips []netip.Prefix, targets udpTargets) []nftable.Set {
	services := nftable.Set{Set: s.services}
	for _, service := range targets.services {
		if service.Addr().Is4() == s.is4 {
			// Each part of a key is padded to four bytes.
			key := binary.BigEndian.AppendUint16(service.Addr().AsSlice(), service.Port())
			services.Elements = append(services.Elements, nftables.SetElement{Key: append(key, 0, 0)})
		}
	}
	withAllPorts := nftable.Set{Set: s.withAllPorts}
	if targets.hasAllPorts {
		withAllPorts.Elements = nftable.RangeElements(nftable.RangesOfFamily(vips, s.is4))
	}
	return []nftable.Set{services, withAllPorts}
}
