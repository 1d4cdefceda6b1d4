package partition

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"slices"
)

// These are the IANA numbers of the protocols that have ports.
const (
	TCP  = 6
	UDP  = 17
	SCTP = 132
)

// ProtosWithPorts lists the protocols whose packets have ports.
var ProtosWithPorts = []uint8{TCP, UDP, SCTP}

// A Plan describes how a share's flows are divided into buckets. All directors must have the
// same plan, so it is the main part of the share's shape.
type Plan struct {
	// VIPs are the virtual addresses and networks, IPv4 and IPv6.
	VIPs []netip.Prefix
	// Buckets is the number of buckets, and must satisfy ValidBuckets.
	Buckets int
	// Seed is the seed of the hash.
	Seed uint32
	// Default divides the flows that match none of Services.
	Default  Division
	Services []Service
	// Inside is nil unless the share uses LVS-NAT.
	Inside *Inside
}

// A Division describes how one service's packets map to buckets.
type Division struct {
	Sense  Sense
	Method Method

	// Bits4 and Bits6 are how many leading bits of the client's address count, if Sense
	// includes SrcAddr. They are the service's persistence netmask. Zero means all bits.
	Bits4, Bits6 int
}

// String names the division: "src-addr/24/64 by hash".
func (d Division) String() string {
	mask := ""
	if d.Sense&SrcAddr != 0 && d.Bits4|d.Bits6 != 0 {
		mask = fmt.Sprintf("/%d/%d", cmp.Or(d.Bits4, 32), cmp.Or(d.Bits6, 128))
	}
	return d.Sense.String() + mask + " by " + d.Method.String()
}

func (d Division) check() error {
	switch {
	case !d.Sense.Valid():
		return fmt.Errorf("sense %d: name at least one field", d.Sense)
	case d.Method > ByBlock:
		return fmt.Errorf("method %d: use hash or block", d.Method)
	case d.Method == ByBlock && !d.Sense.isSingleField():
		return fmt.Errorf("sense %v: method block divides one field; name one, or use method hash", d.Sense)
	case d.Bits4 < 0 || d.Bits4 > 32:
		return fmt.Errorf("netmask of %d bits: use 1 to 32", d.Bits4)
	case d.Bits6 < 0 || d.Bits6 > 128:
		return fmt.Errorf("IPv6 netmask of %d bits: use 1 to 128", d.Bits6)
	}
	return nil
}

// Bits returns how many leading bits of a client's address of this family
// count.
func (d Division) Bits(is4 bool) int {
	if is4 {
		return cmp.Or(d.Bits4, 32)
	}
	return cmp.Or(d.Bits6, 128)
}

// A Service gives one or more virtual services a division of their own. That is needed if all
// of a client's flows must reach the same director, as for a persistent service, FTP, SIP, or
// services that a firewall mark groups.
//
// If several services match a packet, the longest VIP prefix wins. Among equal prefixes a
// service with a port wins, and then one with a protocol.
type Service struct {
	// Proto is TCP, UDP or SCTP, or 0 for all three.
	Proto uint8
	// VIP is an address or a network within one of Plan.VIPs.
	VIP netip.Prefix
	// Port is 0 for all ports.
	Port uint16
	// Why explains to operators why the service has this division. It affects no decision.
	Why string
	Division
}

func (s Service) check(vips []netip.Prefix) error {
	if s.Proto != 0 && !slices.Contains(ProtosWithPorts, s.Proto) {
		return fmt.Errorf("protocol %d has no ports: use TCP, UDP, SCTP or all", s.Proto)
	}
	if !s.VIP.IsValid() {
		return errors.New("no virtual IP given")
	}
	for _, v := range vips {
		if v.Bits() <= s.VIP.Bits() && v.Contains(s.VIP.Addr()) {
			return s.Division.check()
		}
	}
	return fmt.Errorf("%v is no virtual IP of this share", s.VIP)
}

// String names the service: "tcp 10.9.0.100:80", with * for all.
func (s Service) String() string {
	port := "*"
	if s.Port != 0 {
		port = fmt.Sprint(s.Port)
	}
	vip := s.VIP.String()
	if s.VIP.IsSingleIP() {
		vip = s.VIP.Addr().String()
	}
	if s.VIP.Addr().Is6() {
		vip = "[" + vip + "]"
	}
	return ProtoName(s.Proto) + " " + vip + ":" + port
}

// ProtoName returns "tcp", "udp" or "sctp", "*" for 0, else the number.
func ProtoName(proto uint8) string {
	switch proto {
	case 0:
		return "*"
	case TCP:
		return "tcp"
	case UDP:
		return "udp"
	case SCTP:
		return "sctp"
	}
	return fmt.Sprint(proto)
}

func (p *Plan) check() error {
	if len(p.VIPs) == 0 {
		return errors.New("no virtual IP given")
	}
	for i, v := range p.VIPs {
		if !v.IsValid() || v.Addr().Is4In6() || v.Addr().Zone() != "" {
			return fmt.Errorf("virtual IP %v: use an address such as 10.9.0.100 or 2001:db8::100, or a network", v)
		}
		p.VIPs[i] = v.Masked()
		for _, w := range p.VIPs[:i] {
			if w.Overlaps(v) {
				return fmt.Errorf("virtual IPs %v and %v overlap: name each address once", w, v)
			}
		}
	}
	if !ValidBuckets(p.Buckets) {
		return fmt.Errorf("%d buckets: use a power of two up to %d", p.Buckets, MaxBuckets)
	}
	if err := p.Default.check(); err != nil {
		return err
	}
	named := make(map[Service]Division, len(p.Services))
	for i, s := range p.Services {
		if err := s.check(p.VIPs); err != nil {
			return fmt.Errorf("service %v: %w", s, err)
		}
		s.VIP = s.VIP.Masked()
		p.Services[i] = s
		key := Service{Proto: s.Proto, VIP: s.VIP, Port: s.Port}
		if d, again := named[key]; again && d != s.Division {
			return fmt.Errorf("service %v: divided by %v and by %v; name it once", s, d, s.Division)
		}
		named[key] = s.Division
	}
	return p.checkRealServerSide()
}

// IsVIP reports whether a is a virtual address of the plan. It scans all addresses;
// Divider.IsVIP is faster.
func (p *Plan) IsVIP(a netip.Addr) bool {
	for _, v := range p.VIPs {
		if v.Contains(a) {
			return true
		}
	}
	return false
}

// Hosts converts addresses to /32 or /128 prefixes, as Plan.VIPs needs them.
func Hosts(addrs ...netip.Addr) []netip.Prefix {
	hosts := make([]netip.Prefix, len(addrs))
	for i, a := range addrs {
		a = a.Unmap()
		hosts[i] = netip.PrefixFrom(a, a.BitLen())
	}
	return hosts
}
