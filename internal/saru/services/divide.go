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

// deriveDivisions returns the services of a share that cannot be divided as the
// share is, because all flows of a client to them must meet one director: the
// kernel's backup ignores a persistence template with another real server, so
// two directors that each make one keep both for ever. The result depends only
// on what all directors have alike, not on the order of all.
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
	d := newDeriver(s)
	for _, v := range all {
		d.add(v)
	}
	d.addExemptions(all)
	d.coarsen()
	return d.sorted()
}

// A deriver derives the divisions of a share's services. It indexes them by scope, as there
// may be thousands.
type deriver struct {
	settings *settings.Share
	out      []partition.Service
	// indexOf has the index in out of each scope.
	indexOf map[scope]int
	// hasPersistentMark is set for the address families that have a persistent firewall mark.
	// The key is Addr.Is4.
	hasPersistentMark map[bool]bool
}

func newDeriver(s *settings.Share) *deriver {
	return &deriver{settings: s, indexOf: map[scope]int{}, hasPersistentMark: map[bool]bool{}}
}

// A scope is the packets that a division applies to: a protocol, an address or a network, and
// a port. A protocol or port of 0 stands for all.
type scope struct {
	proto uint8
	vip   netip.Prefix
	port  uint16
}

// append adds a division for a scope that has none yet.
func (d *deriver) append(s partition.Service) {
	d.indexOf[scope{s.Proto, s.VIP, s.Port}] = len(d.out)
	d.out = append(d.out, s)
}

func (d *deriver) has(p scope) bool {
	_, is := d.indexOf[p]
	return is
}

// addressWideDivisions returns the indexes of the divisions that cover all protocols and ports
// of an address. SIP and persistent marks create such divisions.
func (d *deriver) addressWideDivisions(a netip.Addr) (in []int) {
	if i, is := d.indexOf[scope{vip: netip.PrefixFrom(a, a.BitLen())}]; is {
		in = append(in, i)
	}
	for _, v := range d.settings.VIPs {
		if i, is := d.indexOf[scope{vip: v}]; is && !v.IsSingleIP() && v.Contains(a) {
			in = append(in, i)
		}
	}
	slices.Sort(in)
	return in
}

// add adds the divisions that one service requires.
func (d *deriver) add(v ipvs.Service) {
	persistent := v.Flags&ipvs.ServicePersistent != 0
	switch {
	case isPersistentMark(v):
		d.hasPersistentMark[v.Family == unix.AF_INET] = true
		for _, vip := range d.settings.VIPs {
			if vip.Addr().Is4() == (v.Family == unix.AF_INET) {
				d.divideByClient(partition.Service{VIP: vip}, v, "firewall mark %d is persistent in IPVS%s, and its packets are marked after saru's filter", v.FWMark, maskText(v))
			}
		}
	case v.FWMark != 0 || !d.isShareAddr(v.Addr.Addr()):
	case isSIP(v):
		d.divideByClient(partition.Service{VIP: hostPrefix(v)}, v, "%s is SIP in IPVS: its calls use other ports", serviceName(v))
	case persistent:
		d.divideByClient(partition.Service{Proto: v.Protocol, VIP: hostPrefix(v), Port: v.Addr.Port()}, v, "%s is persistent in IPVS%s", serviceName(v), maskText(v))
	}
	if IsFTP(v) && d.isShareAddr(v.Addr.Addr()) {
		d.divideByClient(partition.Service{Proto: partition.TCP, VIP: hostPrefix(v)}, v, "%s is FTP in IPVS: its data connections use other ports", serviceName(v))
		if !persistent {
			d.divideByClient(partition.Service{Proto: partition.TCP, VIP: hostPrefix(v), Port: ftpPort}, v, "%s is FTP in IPVS", serviceName(v))
		}
	}
}

// IsFTP reports whether a service is on FTP's control port.
func IsFTP(v ipvs.Service) bool {
	return v.FWMark == 0 && v.Protocol == partition.TCP && v.Addr.Port() == ftpPort
}

func isSIP(v ipvs.Service) bool { return v.PEName == "sip" }

func isPersistentMark(v ipvs.Service) bool {
	return v.FWMark != 0 && v.Flags&ipvs.ServicePersistent != 0
}

func (d *deriver) isShareAddr(a netip.Addr) bool {
	return slices.ContainsFunc(d.settings.VIPs, func(v netip.Prefix) bool { return v.Contains(a) })
}

func hostPrefix(v ipvs.Service) netip.Prefix {
	return netip.PrefixFrom(v.Addr.Addr(), v.Addr.Addr().BitLen())
}

// divideByClient makes a scope be divided by the client's address, under the netmask of the
// service v. If two services need the same scope, the coarser division serves both.
func (d *deriver) divideByClient(at partition.Service, v ipvs.Service, why string, args ...any) {
	at.Division = partition.Division{Sense: partition.SrcAddr, Method: d.settings.Method}
	if v.Flags&ipvs.ServicePersistent != 0 {
		at.Bits4, at.Bits6 = prefixBits(v)
	}
	if d.settings.Inside != nil {
		// Real servers' outgoing connections are divided by hash too.
		at.Method = partition.ByHash
	}
	at.Why = fmt.Sprintf(why, args...)
	i, known := d.indexOf[scope{at.Proto, at.VIP, at.Port}]
	if !known {
		d.append(at)
		return
	}
	was := &d.out[i]
	if isCoarser(at.Division, was.Division) || !isCoarser(was.Division, at.Division) && at.Why < was.Why {
		*was = at
	}
}

// isCoarser reports whether a puts more clients together than b.
func isCoarser(a, b partition.Division) bool {
	return a.Bits(true) < b.Bits(true) || a.Bits(false) < b.Bits(false)
}

// keepsOwnDivision reports whether a service with a port of its own is exempt from the
// divisions that cover all ports of its address.
func (d *deriver) keepsOwnDivision(proto uint8, a netip.Addr) bool {
	switch d.settings.Gather {
	case settings.GatherAll:
		return proto == partition.TCP && len(d.addressWideDivisions(a)) == 0
	case settings.GatherMarks:
		return !d.hasPersistentMark[a.Is4()]
	}
	return true
}

// addExemptions gives ordinary services the share's own division, where a division for all
// ports of their address would otherwise cover them.
func (d *deriver) addExemptions(all []ipvs.Service) {
	own := partition.Division{Sense: d.settings.Sense, Method: d.settings.Method}
	for _, v := range all {
		a := v.Addr.Addr()
		if v.FWMark != 0 || !d.isShareAddr(a) || v.Addr.Port() == 0 || isSIP(v) || d.has(scope{v.Protocol, hostPrefix(v), v.Addr.Port()}) {
			continue
		}
		if covered := d.has(scope{v.Protocol, hostPrefix(v), 0}) || len(d.addressWideDivisions(a)) > 0; covered && d.keepsOwnDivision(v.Protocol, a) {
			d.append(partition.Service{
				Proto: v.Protocol, VIP: hostPrefix(v), Port: v.Addr.Port(), Division: own,
				Why: serviceName(v) + " is a service of its own in IPVS, so share.sense is kept",
			})
		}
	}
}

// sorted returns the divisions in a canonical order. It returns nil if all equal the share's
// own division.
func (d *deriver) sorted() []partition.Service {
	slices.SortFunc(d.out, func(a, b partition.Service) int {
		return cmp.Or(a.VIP.Addr().Compare(b.VIP.Addr()), cmp.Compare(a.VIP.Bits(), b.VIP.Bits()), cmp.Compare(a.Proto, b.Proto), cmp.Compare(a.Port, b.Port))
	})
	own := partition.Division{Sense: d.settings.Sense, Method: d.settings.Method}
	if !slices.ContainsFunc(d.out, func(s partition.Service) bool { return s.Division != own }) {
		return nil
	}
	return d.out
}

// coarsen makes each division at least as coarse as the address-wide divisions that cover it.
// FTP's control port follows its data ports.
func (d *deriver) coarsen() {
	for i := range d.out {
		o := &d.out[i]
		if o.Port != 0 && (o.Proto != partition.TCP || o.Port != ftpPort) && d.keepsOwnDivision(o.Proto, o.VIP.Addr()) {
			continue
		}
		for _, m := range d.addressWideDivisions(o.VIP.Addr()) {
			if by := d.out[m].Division; isCoarser(by, o.Division) {
				o.Division = by
			}
		}
	}
}

// prefixBits returns how many bits of a client's address count for a service. The result is 0,
// which stands for all bits, unless the service has a netmask of that family.
func prefixBits(v ipvs.Service) (bits4, bits6 int) {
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

func maskText(v ipvs.Service) string {
	b4, b6 := prefixBits(v)
	if b4|b6 == 0 {
		return ""
	}
	return fmt.Sprintf(" with netmask /%d", b4|b6)
}

func serviceName(v ipvs.Service) string {
	return partition.Service{Proto: v.Protocol, VIP: hostPrefix(v), Port: v.Addr.Port()}.String()
}
