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

// divisions returns the services of a share that cannot be divided as the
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
func divisions(s *settings.Share, all []ipvs.Service) []partition.Service {
	d := newDeriver(s)
	for _, v := range all {
		d.add(v)
	}
	d.keepOthers(all)
	d.coarsen()
	return d.sorted()
}

// A deriver looks places up, since there may be thousands of services.
type deriver struct {
	settings *settings.Share
	out      []partition.Service
	at       map[place]int // of out, where each place is
	marked   map[bool]bool // by Addr.Is4: the family has a persistent mark
}

func newDeriver(s *settings.Share) *deriver {
	return &deriver{settings: s, at: map[place]int{}, marked: map[bool]bool{}}
}

// A place is the scope of a division: a protocol (0: all), an address or a network, and
// a port (0: all).
type place struct {
	proto uint8
	vip   netip.Prefix
	port  uint16
}

// append adds a service of a place that has none.
func (d *deriver) append(s partition.Service) {
	d.at[place{s.Proto, s.VIP, s.Port}] = len(d.out)
	d.out = append(d.out, s)
}

func (d *deriver) has(p place) bool {
	_, is := d.at[p]
	return is
}

// gathered returns the indexes of the divisions that cover all protocols and ports of an
// address. SIP and persistent marks create them.
func (d *deriver) gathered(a netip.Addr) (in []int) {
	if i, is := d.at[place{vip: netip.PrefixFrom(a, a.BitLen())}]; is {
		in = append(in, i)
	}
	for _, v := range d.settings.VIPs {
		if i, is := d.at[place{vip: v}]; is && !v.IsSingleIP() && v.Contains(a) {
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
		d.marked[v.Family == unix.AF_INET] = true
		for _, vip := range d.settings.VIPs {
			if vip.Addr().Is4() == (v.Family == unix.AF_INET) {
				d.put(partition.Service{VIP: vip}, v, "firewall mark %d is persistent in IPVS%s, and its packets are marked after saru's filter", v.FWMark, maskText(v))
			}
		}
	case v.FWMark != 0 || !d.ours(v.Addr.Addr()):
	case isSIP(v):
		d.put(partition.Service{VIP: one(v)}, v, "%s is SIP in IPVS: its calls use other ports", nameOf(v))
	case persistent:
		d.put(partition.Service{Proto: v.Protocol, VIP: one(v), Port: v.Addr.Port()}, v, "%s is persistent in IPVS%s", nameOf(v), maskText(v))
	}
	if IsFTP(v) && d.ours(v.Addr.Addr()) {
		d.put(partition.Service{Proto: partition.TCP, VIP: one(v)}, v, "%s is FTP in IPVS: its data connections use other ports", nameOf(v))
		if !persistent {
			d.put(partition.Service{Proto: partition.TCP, VIP: one(v), Port: ftpPort}, v, "%s is FTP in IPVS", nameOf(v))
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

func (d *deriver) ours(a netip.Addr) bool {
	return slices.ContainsFunc(d.settings.VIPs, func(v netip.Prefix) bool { return v.Contains(a) })
}

func one(v ipvs.Service) netip.Prefix {
	return netip.PrefixFrom(v.Addr.Addr(), v.Addr.Addr().BitLen())
}

// put adds a service that is divided by the client's address under v's
// netmask. Where two ask for one place the coarser serves both.
func (d *deriver) put(at partition.Service, v ipvs.Service, why string, args ...any) {
	at.Division = partition.Division{Sense: partition.SrcAddr, Method: d.settings.Method}
	if v.Flags&ipvs.ServicePersistent != 0 {
		at.Bits4, at.Bits6 = prefixBits(v)
	}
	if d.settings.Inside != nil {
		at.Method = partition.ByHash // like real servers' outgoing connections
	}
	at.Why = fmt.Sprintf(why, args...)
	i, known := d.at[place{at.Proto, at.VIP, at.Port}]
	if !known {
		d.append(at)
		return
	}
	was := &d.out[i]
	if coarser(at.Division, was.Division) || !coarser(was.Division, at.Division) && at.Why < was.Why {
		*was = at
	}
}

// coarser reports whether a puts more clients together than b.
func coarser(a, b partition.Division) bool {
	return a.Bits(true) < b.Bits(true) || a.Bits(false) < b.Bits(false)
}

// spares reports whether a service with a port of its own is left out of the divisions
// that cover all ports of its address.
func (d *deriver) spares(proto uint8, a netip.Addr) bool {
	switch d.settings.Gather {
	case settings.GatherAll:
		return proto == partition.TCP && len(d.gathered(a)) == 0
	case settings.GatherMarks:
		return !d.marked[a.Is4()]
	}
	return true
}

// keepOthers gives the services that are not special the share's own division,
// where a rule for all ports of their address would take them.
func (d *deriver) keepOthers(all []ipvs.Service) {
	own := partition.Division{Sense: d.settings.Sense, Method: d.settings.Method}
	for _, v := range all {
		a := v.Addr.Addr()
		if v.FWMark != 0 || !d.ours(a) || v.Addr.Port() == 0 || isSIP(v) || d.has(place{v.Protocol, one(v), v.Addr.Port()}) {
			continue
		}
		if covered := d.has(place{v.Protocol, one(v), 0}) || len(d.gathered(a)) > 0; covered && d.spares(v.Protocol, a) {
			d.append(partition.Service{
				Proto: v.Protocol, VIP: one(v), Port: v.Addr.Port(), Division: own,
				Why: nameOf(v) + " is a service of its own in IPVS, so share.sense is kept",
			})
		}
	}
}

// sorted returns the services in an order of their own, without those that
// change nothing.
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

// coarsen makes each division that a persistent mark or SIP gathers at least as coarse as
// theirs. FTP's control port follows its data ports.
func (d *deriver) coarsen() {
	for i := range d.out {
		o := &d.out[i]
		if o.Port != 0 && (o.Proto != partition.TCP || o.Port != ftpPort) && d.spares(o.Proto, o.VIP.Addr()) {
			continue
		}
		for _, m := range d.gathered(o.VIP.Addr()) {
			if by := d.out[m].Division; coarser(by, o.Division) {
				o.Division = by
			}
		}
	}
}

// prefixBits returns how many bits of a client's address count for a service:
// all, as 0, unless it has a netmask of its family.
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

func nameOf(v ipvs.Service) string {
	return partition.Service{Proto: v.Protocol, VIP: one(v), Port: v.Addr.Port()}.String()
}
