package services

import (
	"cmp"
	"net/netip"
	"slices"

	"saru/internal/saru/settings"
	"saru/ipvs"
	"saru/partition"
)

// DeriveSettings returns a copy of the settings s with the divisions that the services require.
func DeriveSettings(s *settings.Share, all []VirtualService) *settings.Share {
	next := *s.WithoutServices()
	services := make([]ipvs.Service, len(all))
	for i, v := range all {
		services[i] = v.Service
	}
	next.ServiceDivisions = deriveDivisions(s, services)
	if s.RealServerSide != nil {
		alignNATReplyDivisions(&next, all)
	}
	return &next
}

// alignNATReplyDivisions makes both directions of a flow under LVS-NAT fall into one bucket. A
// reply shows its source port, but not its service. So services that translate to the same
// port get the same division. A service's own port counts too, so that losing the last real
// server keeps the shape. Other traffic to the address that real servers' outgoing connections
// use is divided by the remote address.
func alignNATReplyDivisions(s *settings.Share, all []VirtualService) {
	base, err := partition.NewDivider(s.Plan())
	if err != nil {
		// The plan is invalid. Leave it unchanged: it will be refused again when it is used.
		return
	}
	byService := make([]partition.Division, len(all))
	replies := make([][]partition.ReplyPort, len(all))
	users := map[partition.ReplyPort][]int{}
	// worklist has the services whose division may differ from that of one of their ports.
	var worklist []int
	marked := divisionForFirewallMarks(all)
	for i, v := range all {
		byService[i] = marked
		if v.FWMark == 0 {
			byService[i] = base.DivisionOf(v.Protocol, v.Addr)
		}
		replies[i] = v.replyPorts(s)
		for _, p := range replies[i] {
			users[p] = append(users[p], i)
		}
		worklist = append(worklist, i)
	}
	ports := map[partition.ReplyPort]partition.Division{}
	// Each step can only make a division group more flows together, so this loop ends.
	for len(worklist) > 0 {
		i := worklist[len(worklist)-1]
		worklist = worklist[:len(worklist)-1]
		for _, p := range replies[i] {
			if was, known := ports[p]; known {
				byService[i] = mergeDivisions(byService[i], was)
			}
		}
		for _, p := range replies[i] {
			was, known := ports[p]
			ports[p] = byService[i]
			if known && was != byService[i] {
				worklist = append(worklist, users[p]...)
			}
		}
	}
	s.ServiceDivisions = slices.DeleteFunc(slices.Clone(s.ServiceDivisions), func(o partition.Service) bool { return o.Port != 0 })
	for i, v := range all {
		if v.FWMark == 0 && v.Addr.Port() != 0 && slices.ContainsFunc(s.VIPs, func(n netip.Prefix) bool { return n.Contains(v.Addr.Addr()) }) {
			s.ServiceDivisions = append(s.ServiceDivisions, partition.Service{
				Proto: v.Protocol, VIP: hostPrefix(v.Service), Port: v.Addr.Port(), Division: byService[i], Why: base.ReasonForDivision(v.Protocol, v.Addr, byService[i]),
			})
		}
	}
	outboundAddrs := []netip.Addr{s.OutboundVIP()}
	if slices.ContainsFunc(all, func(v VirtualService) bool { return v.FWMark != 0 && len(v.RealServerPorts) > 0 }) {
		outboundAddrs = outboundAddrs[:0]
		for _, v := range s.VIPs {
			if v.IsSingleIP() {
				outboundAddrs = append(outboundAddrs, v.Addr())
			}
		}
	}
	for _, a := range outboundAddrs {
		at := partition.Service{VIP: partition.Hosts(a)[0], Division: partition.OutboundDivision, Why: "real servers' outgoing connections use this address"}
		if !slices.ContainsFunc(s.ServiceDivisions, func(o partition.Service) bool { return o.Proto == 0 && o.Port == 0 && o.VIP == at.VIP }) {
			s.ServiceDivisions = append(s.ServiceDivisions, at)
		}
	}
	for p, d := range ports {
		s.NATReplyPorts = append(s.NATReplyPorts, partition.Reply{Proto: p.Proto, Port: p.Port, Division: d})
	}
	slices.SortFunc(s.NATReplyPorts, func(a, b partition.Reply) int {
		return cmp.Or(cmp.Compare(a.Proto, b.Proto), cmp.Compare(a.Port, b.Port))
	})
}

// divisionForFirewallMarks returns the division of the packets that may get a firewall mark.
// It goes by the client's address, under the shortest netmask of the persistent marks.
func divisionForFirewallMarks(all []VirtualService) partition.Division {
	d := partition.OutboundDivision
	for _, v := range all {
		if isPersistentFirewallMark(v.Service) {
			bits4, bits6 := persistenceNetmaskBits(v.Service)
			d.Bits4, d.Bits6 = shorterPrefix(d.Bits4, bits4), shorterPrefix(d.Bits6, bits6)
		}
	}
	return d
}

// mergeDivisions returns a division that puts two flows into the same bucket whenever a or b
// does.
func mergeDivisions(a, b partition.Division) partition.Division {
	switch {
	case a.Sense == b.Sense:
		a.Bits4, a.Bits6 = shorterPrefix(a.Bits4, b.Bits4), shorterPrefix(a.Bits6, b.Bits6)
		// The hash wins, as for outgoing connections. Otherwise a and b would never agree.
		if b.Method == partition.ByHash {
			a.Method = partition.ByHash
		}
	case b.Sense == partition.SrcAddr:
		return b
	}
	return a
}

// shorterPrefix returns the shorter of two prefix lengths, where 0 stands for a whole address.
func shorterPrefix(a, b int) int {
	if a == 0 || b != 0 && b < a {
		return b
	}
	return a
}

// replyPorts returns the source ports of the service's replies.
func (v *VirtualService) replyPorts(s *settings.Share) (ports []partition.ReplyPort) {
	if v.FWMark == 0 && !slices.ContainsFunc(s.VIPs, func(n netip.Prefix) bool { return n.Contains(v.Addr.Addr()) }) {
		return nil
	}
	all := slices.Clone(v.RealServerPorts)
	if v.FWMark == 0 {
		all = append(all, v.Addr.Port())
	}
	protos := []uint8{v.Protocol}
	if v.FWMark != 0 {
		protos = partition.ProtosWithPorts
	}
	for _, p := range all {
		for _, proto := range protos {
			if p != 0 {
				ports = append(ports, partition.ReplyPort{Proto: proto, Port: p})
			}
		}
	}
	return ports
}
