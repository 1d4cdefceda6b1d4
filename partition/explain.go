package partition

import (
	"fmt"
	"net/netip"

	"saru/internal/base/prefix"
	"saru/internal/base/printable"
)

// An Explanation states which bucket a flow falls into, and why. All directors with the same
// plan give the same explanation.
type Explanation struct {
	// Flow is the flow in the form of Flow.String.
	Flow string `json:"flow"`
	// Service names the service whose division applies, such as "tcp 10.9.0.100:80". It is
	// "default" if no service matches, and "none" for a protocol without ports.
	Service string `json:"service"`
	// Sense includes the netmask, if there is one: "src-addr/24".
	Sense string `json:"sense"`
	// Method is "hash" or "block".
	Method string `json:"method"`
	Bucket int    `json:"bucket"`
	// Rule names the service together with its division: "default: src-port by hash".
	Rule string `json:"rule"`
	// Why is a sentence for operators that gives the reason for this division.
	Why string `json:"why"`
	// Capture is a pcap-filter(7) expression that matches the flow.
	Capture string `json:"capture"`
}

// formatVIPs lists the virtual addresses and networks for a message. Single addresses have no
// prefix length.
func (d *Divider) formatVIPs() string {
	var all []string
	for _, v := range d.VIPs {
		all = append(all, prefix.Format(v))
	}
	return printable.JoinAbbreviated(all)
}

// Explain describes how the bucket of a flow's first packet is decided. It fails if the flow
// is not for a virtual address of the plan.
func (d *Divider) Explain(f Flow) (Explanation, error) {
	if !d.IsVIP(f.VIP.Addr()) {
		return Explanation{}, fmt.Errorf("%v is no virtual IP of this share, which has %s", f.VIP.Addr(), d.formatVIPs())
	}
	p := Packet{
		Src: f.Client.Addr(), Dst: f.VIP.Addr(), Proto: f.Proto,
		SrcPort: f.Client.Port(), DstPort: f.VIP.Port(), Opens: true,
	}
	decision := d.Decide(&p)
	e := Explanation{Flow: f.String(), Bucket: decision.Bucket, Capture: f.Capture()}
	if decision.Division == ByAddress {
		e.Service = "none"
		e.Sense = SrcAddr.String()
		e.Method = ByHash.String()
		e.Rule = "no ports: src-addr by hash"
		e.Why = fmt.Sprintf("protocol %d has no ports, so the source address alone decides; "+
			"an ICMP error that quotes a flow goes with that flow", f.Proto)
		return e, nil
	}
	division := d.Divisions[decision.Division]
	e.Sense, e.Method = division.Sense.String()+division.netmaskSuffix(f.VIP.Addr().Is4()), division.Method.String()
	if s, ok := d.findService(f); ok {
		e.Service = s.String()
		e.Why = "its share is configured so"
		if s.Why != "" {
			e.Why = s.Why
		}
	} else {
		e.Service = "default"
		e.Why = "no service asks for another sense than the share's"
	}
	e.Rule = fmt.Sprintf("%s: %v", e.Service, division)
	return e, nil
}

// netmaskSuffix returns a suffix such as "/24" if the division masks the client's address, and
// "" otherwise.
func (d Division) netmaskSuffix(is4 bool) string {
	full := 128
	if is4 {
		full = 32
	}
	if bits := d.Bits(is4); d.Sense&SrcAddr != 0 && bits < full {
		return fmt.Sprintf("/%d", bits)
	}
	return ""
}

// findService returns the service whose division applies to a flow. Callers ask once for every
// service, so it uses a map instead of scanning all services.
func (d *Divider) findService(f Flow) (Service, bool) {
	a, port := f.VIP.Addr(), f.VIP.Port()
	for _, e := range [...]Endpoint{{f.Proto, a, port}, {0, a, port}, {f.Proto, a, 0}, {0, a, 0}} {
		if i, is := d.serviceIndexByEndpoint[e]; is {
			return d.Services[i], true
		}
	}
	for _, n := range d.Networks {
		if n.coversPort(f.Proto, port) && n.VIP.Contains(a) {
			return n.Service, true
		}
	}
	return Service{}, false
}

// DivisionOf returns how flows to a service are divided.
func (d *Divider) DivisionOf(proto uint8, vip netip.AddrPort) Division {
	return d.Divisions[d.divisionIndex(proto, vip)]
}

// ReasonForDivision returns the text for Service.Why, which explains to operators why the
// service at vip gets the division has. The argument has may differ from the division that
// this plan gives the service.
func (d *Divider) ReasonForDivision(proto uint8, vip netip.AddrPort, has Division) string {
	if s, ok := d.findService(Flow{Proto: proto, VIP: vip}); ok && s.Division == has {
		return s.Why
	}
	if has == d.Default {
		return "a virtual service, so the share's sense is kept"
	}
	return "it translates to a port that a service divided so translates to, too"
}
