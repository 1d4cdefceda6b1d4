package services

import (
	"cmp"
	"fmt"
	"math/bits"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"saru/internal/saru/settings"
	"saru/ipvs"
	"saru/partition"
)

const ftpPort = 21

// deriveDivisions returns the services whose packets need their own mapping to buckets,
// because all flows of a client must reach one director. Otherwise two directors would each
// create a persistence template and keep it for ever, since the kernel's backup sync ignores a
// template with another real server. The result does not depend on the order of all, so every
// director gets the same. These services are divided as follows:
//
//   - A persistent service: by the client's address under its netmask.
//   - FTP: its data connections have other ports, so all of TCP to the address,
//     by the client's address.
//   - SIP: all ports of the address, by the client's address. Calls that come through
//     several proxies are not kept together: no field of a packet says that they are one call.
//   - A persistent firewall mark: the mangle table marks packets after saru's filter
//     has seen them. So all addresses of the family, by the client's address.
//
// Another service on such ports keeps its own division, unless share.gather says otherwise.
func deriveDivisions(s *settings.Share, all []ipvs.Service) []partition.Service {
	d := newDivisionBuilder(s)
	for _, v := range all {
		d.addService(v)
	}
	d.exemptOrdinaryServices(all)
	d.widenToAddressWideNetmasks()
	return d.sortedDivisions()
}

// A divisionBuilder derives the divisions of a share's services. It indexes them by scope, as there
// may be thousands.
type divisionBuilder struct {
	settings  *settings.Share
	divisions []partition.Service
	// indexByScope has the index in out of each scope.
	indexByScope map[divisionScope]int
	// hasPersistentMarkByIs4 is set for the address families that have a persistent firewall mark.
	// The key is Addr.Is4.
	hasPersistentMarkByIs4 map[bool]bool
}

func newDivisionBuilder(s *settings.Share) *divisionBuilder {
	return &divisionBuilder{settings: s, indexByScope: map[divisionScope]int{}, hasPersistentMarkByIs4: map[bool]bool{}}
}

// A divisionScope is the packets that a division applies to: a protocol, an address or a
// network, and a port. A protocol or port of 0 stands for all.
type divisionScope struct {
	proto uint8
	vip   netip.Prefix
	port  uint16
}

// appendDivision adds a division for a scope that has none yet.
func (d *divisionBuilder) appendDivision(s partition.Service) {
	d.indexByScope[divisionScope{s.Proto, s.VIP, s.Port}] = len(d.divisions)
	d.divisions = append(d.divisions, s)
}

func (d *divisionBuilder) hasDivisionFor(p divisionScope) bool {
	_, is := d.indexByScope[p]
	return is
}

// addressWideDivisions returns the indexes of the divisions that cover all protocols and ports
// of an address. SIP and persistent marks create such divisions.
func (d *divisionBuilder) addressWideDivisions(a netip.Addr) (in []int) {
	if i, is := d.indexByScope[divisionScope{vip: netip.PrefixFrom(a, a.BitLen())}]; is {
		in = append(in, i)
	}
	for _, v := range d.settings.VIPs {
		if i, is := d.indexByScope[divisionScope{vip: v}]; is && !v.IsSingleIP() && v.Contains(a) {
			in = append(in, i)
		}
	}
	slices.Sort(in)
	return in
}

// addService adds the divisions that one service requires.
func (d *divisionBuilder) addService(v ipvs.Service) {
	persistent := v.Flags&ipvs.ServicePersistent != 0
	switch {
	case isPersistentFirewallMark(v):
		d.hasPersistentMarkByIs4[v.Family == unix.AF_INET] = true
		for _, vip := range d.settings.VIPs {
			if vip.Addr().Is4() == (v.Family == unix.AF_INET) {
				d.divideByClientAddr(partition.Service{VIP: vip}, v, "firewall mark %d is persistent in IPVS%s, and its packets are marked after saru's filter", v.FWMark, netmaskText(v))
			}
		}
	case v.FWMark != 0 || !d.isShareVIP(v.Addr.Addr()):
	case isSIP(v):
		d.divideByClientAddr(partition.Service{VIP: hostPrefix(v)}, v, "%s is SIP in IPVS: its calls use other ports", serviceName(v))
	case persistent:
		d.divideByClientAddr(partition.Service{Proto: v.Protocol, VIP: hostPrefix(v), Port: v.Addr.Port()}, v, "%s is persistent in IPVS%s", serviceName(v), netmaskText(v))
	}
	if IsFTP(v) && d.isShareVIP(v.Addr.Addr()) {
		d.divideByClientAddr(partition.Service{Proto: partition.TCP, VIP: hostPrefix(v)}, v, "%s is FTP in IPVS: its data connections use other ports", serviceName(v))
		if !persistent {
			d.divideByClientAddr(partition.Service{Proto: partition.TCP, VIP: hostPrefix(v), Port: ftpPort}, v, "%s is FTP in IPVS", serviceName(v))
		}
	}
}

// IsFTP reports whether a service is on FTP's control port.
func IsFTP(v ipvs.Service) bool {
	return v.FWMark == 0 && v.Protocol == partition.TCP && v.Addr.Port() == ftpPort
}

func isSIP(v ipvs.Service) bool { return v.PEName == "sip" }

func isPersistentFirewallMark(v ipvs.Service) bool {
	return v.FWMark != 0 && v.Flags&ipvs.ServicePersistent != 0
}

func (d *divisionBuilder) isShareVIP(a netip.Addr) bool {
	return slices.ContainsFunc(d.settings.VIPs, func(v netip.Prefix) bool { return v.Contains(a) })
}

func hostPrefix(v ipvs.Service) netip.Prefix {
	return netip.PrefixFrom(v.Addr.Addr(), v.Addr.Addr().BitLen())
}

// divideByClientAddr makes a scope be divided by the client's address, under the netmask of the
// service v. If two services need the same scope, the coarser division serves both.
func (d *divisionBuilder) divideByClientAddr(at partition.Service, v ipvs.Service, why string, args ...any) {
	at.Division = partition.Division{Sense: partition.SrcAddr, Method: d.settings.BucketMethod}
	if v.Flags&ipvs.ServicePersistent != 0 {
		at.Bits4, at.Bits6 = persistenceNetmaskBits(v)
	}
	if d.settings.RealServerSide != nil {
		// Real servers' outgoing connections are divided by hash too.
		at.Method = partition.ByHash
	}
	at.Why = fmt.Sprintf(why, args...)
	i, known := d.indexByScope[divisionScope{at.Proto, at.VIP, at.Port}]
	if !known {
		d.appendDivision(at)
		return
	}
	was := &d.divisions[i]
	if groupsMoreClients(at.Division, was.Division) || !groupsMoreClients(was.Division, at.Division) && at.Why < was.Why {
		*was = at
	}
}

// groupsMoreClients reports whether division a hashes a shorter prefix of the client's address
// than b, and so puts more clients into the same bucket.
func groupsMoreClients(a, b partition.Division) bool {
	return a.Bits(true) < b.Bits(true) || a.Bits(false) < b.Bits(false)
}

// keepsOwnDivision reports whether a service with a port of its own is exempt from the
// divisions that cover all ports of its address.
func (d *divisionBuilder) keepsOwnDivision(proto uint8, a netip.Addr) bool {
	switch d.settings.Gather {
	case settings.GatherAll:
		return proto == partition.TCP && len(d.addressWideDivisions(a)) == 0
	case settings.GatherMarks:
		return !d.hasPersistentMarkByIs4[a.Is4()]
	}
	return true
}

// exemptOrdinaryServices keeps the share's default division for ordinary services. Without
// such an entry they would fall under the division for all ports of their address, which FTP,
// SIP or a persistent firewall mark requires.
func (d *divisionBuilder) exemptOrdinaryServices(all []ipvs.Service) {
	own := partition.Division{Sense: d.settings.HashedField, Method: d.settings.BucketMethod}
	for _, v := range all {
		a := v.Addr.Addr()
		isOrdinary := v.FWMark == 0 && v.Addr.Port() != 0 && !isSIP(v)
		if !isOrdinary || !d.isShareVIP(a) || d.hasDivisionFor(divisionScope{v.Protocol, hostPrefix(v), v.Addr.Port()}) {
			continue
		}
		if covered := d.hasDivisionFor(divisionScope{v.Protocol, hostPrefix(v), 0}) || len(d.addressWideDivisions(a)) > 0; covered && d.keepsOwnDivision(v.Protocol, a) {
			d.appendDivision(partition.Service{
				Proto: v.Protocol, VIP: hostPrefix(v), Port: v.Addr.Port(), Division: own,
				Why: serviceName(v) + " is a service of its own in IPVS, so share.sense is kept",
			})
		}
	}
}

// sortedDivisions returns the divisions in a canonical order. It returns nil if all equal the
// share's own division.
func (d *divisionBuilder) sortedDivisions() []partition.Service {
	slices.SortFunc(d.divisions, func(a, b partition.Service) int {
		return cmp.Or(a.VIP.Addr().Compare(b.VIP.Addr()), cmp.Compare(a.VIP.Bits(), b.VIP.Bits()), cmp.Compare(a.Proto, b.Proto), cmp.Compare(a.Port, b.Port))
	})
	own := partition.Division{Sense: d.settings.HashedField, Method: d.settings.BucketMethod}
	if !slices.ContainsFunc(d.divisions, func(s partition.Service) bool { return s.Division != own }) {
		return nil
	}
	return d.divisions
}

// widenToAddressWideNetmasks makes a division use the shorter netmask of a division for its
// whole address, unless its service is exempt from that. FTP's control port is never exempt,
// because it must go with the data ports.
func (d *divisionBuilder) widenToAddressWideNetmasks() {
	for i := range d.divisions {
		o := &d.divisions[i]
		isFTPControl := o.Proto == partition.TCP && o.Port == ftpPort
		if o.Port != 0 && !isFTPControl && d.keepsOwnDivision(o.Proto, o.VIP.Addr()) {
			continue
		}
		for _, m := range d.addressWideDivisions(o.VIP.Addr()) {
			if by := d.divisions[m].Division; groupsMoreClients(by, o.Division) {
				o.Division = by
			}
		}
	}
}

// persistenceNetmaskBits returns how many bits of a client's address count for a service. The
// result is 0, which stands for all bits, unless the service has a netmask of that family.
func persistenceNetmaskBits(v ipvs.Service) (bits4, bits6 int) {
	switch v.Family {
	case unix.AF_INET:
		if n := bits.OnesCount32(v.Netmask); n > 0 && n < 32 {
			return n, 0
		}
	case unix.AF_INET6:
		if v.Netmask > 0 && v.Netmask < 128 {
			return 0, int(v.Netmask)
		}
	}
	return 0, 0
}

func netmaskText(v ipvs.Service) string {
	b4, b6 := persistenceNetmaskBits(v)
	if b4|b6 == 0 {
		return ""
	}
	return fmt.Sprintf(" with netmask /%d", b4|b6)
}

func serviceName(v ipvs.Service) string {
	return partition.Service{Proto: v.Protocol, VIP: hostPrefix(v), Port: v.Addr.Port()}.String()
}
