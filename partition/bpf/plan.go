package bpf

import (
	"cmp"
	"encoding/binary"
	"net"
	"net/netip"
	"time"

	"saru/partition"
	"saru/partition/nft"
)

// These types have the layouts of the C structs in plan.h and filter.bpf.c, field by field:
// cPlan is struct plan, and so on.
type (
	cAddress [16]byte

	cDivision struct {
		Sense, Method uint16
		Mask4         [4]byte
		Mask6         cAddress
	}

	cPair struct {
		From, To        cDivision
		MatchOrder      uint32
		DivisionsDiffer bool
		_               [3]byte
	}

	cNetwork struct {
		Address, Mask cAddress
		IPVersion     uint32
	}

	cEndpoint struct {
		PrefixLen        uint32
		IPVersion, Proto uint8
		Port             [2]byte
		Address          cAddress
	}

	cPlan struct {
		Buckets, Seed                       uint32
		DefaultDivisions, PortlessDivisions cPair
		VIPs                                [maxInlineVIPs]cNetwork

		HasMoreVIPs, HasExactPortServices, HasAnyPortServices, HasNetworkServices bool

		PlansDiffer bool
		StageSlot   uint8
		_           [2]byte
	}

	cLAN struct {
		SharedMAC, SecondSharedMAC [8]byte
		InsideIfindex              uint64
		FragmentInterval           time.Duration
		AcceptTag                  [4]byte
		IsForwardMode              bool
		IsLocal                    bool
		Relabeling                 uint8
		IsLast                     bool
	}
)

// These are the values of cLAN.Relabeling.
const (
	notRelabeled = iota
	relabeled
	awaitsRelabeler
)

const (
	// maxInlineVIPs is how many virtual addresses a cPlan holds. The rest are in the BPF map
	// more_vips.
	maxInlineVIPs = 4

	// endpointHeadBits is how many bits of a cEndpoint key come before its address: the IP
	// version, the protocol and the port.
	endpointHeadBits = 32
	endpointKeyBits  = endpointHeadBits + 128
)

func lanConstants(cfg *nft.Config, insideIfindex int, pass [4]byte) cLAN {
	l := cLAN{FragmentInterval: time.Second / time.Duration(cmp.Or(cfg.Fragments, nft.DefaultFragments))}
	l.AcceptTag, l.IsForwardMode = pass, cfg.Own
	l.IsLocal = cfg.Local
	switch {
	case !cfg.Relabeled:
		l.Relabeling = notRelabeled
	case cfg.AwaitsRelabeler != nil && cfg.AwaitsRelabeler.Load():
		l.Relabeling = awaitsRelabeler
	default:
		l.Relabeling = relabeled
	}
	copy(l.SharedMAC[:], cfg.MAC)
	l.SecondSharedMAC = l.SharedMAC
	copy(l.SecondSharedMAC[:], cfg.Flooded)
	if cfg.Inside != nil {
		copy(l.SecondSharedMAC[:], cfg.Inside.MAC)
		l.InsideIfindex = uint64(insideIfindex)
	}
	return l
}

func planConstants(c *partition.Change, slot uint8) cPlan {
	d := c.From
	p := cPlan{
		Buckets: uint32(d.Buckets), Seed: d.Seed, PlansDiffer: c.Differs(), StageSlot: slot,
		DefaultDivisions: encodePair(c.Pairs[0]), PortlessDivisions: encodePair(partition.Pair{From: partition.OutboundDivision, To: partition.OutboundDivision}),
		HasMoreVIPs:          len(d.VIPs) > maxInlineVIPs,
		HasExactPortServices: len(c.Exact) > 0, HasAnyPortServices: len(c.AnyPort) > 0, HasNetworkServices: len(c.Networks) > 0,
	}
	for i, v := range d.VIPs[:min(len(d.VIPs), maxInlineVIPs)] {
		e := lpmTrieKey(0, v, 0)
		p.VIPs[i] = cNetwork{e.Address, cAddress(net.CIDRMask(v.Bits(), 128)), uint32(e.IPVersion)}
	}
	return p
}

// mapEntries is the content of one of the maps in plan.h.
type mapEntries map[cEndpoint]any

// planMaps returns the contents of the maps in plan.h, by name.
func planMaps(c *partition.Change) map[string]mapEntries {
	d := c.From
	services := mapEntries{}
	networks := mapEntries{}
	replies := mapEntries{}
	for _, level := range []map[partition.Endpoint]int{c.Exact, c.AnyPort} {
		for e, i := range level {
			services[hashMapKey(e.Proto, e.Addr, e.Port)] = encodePair(c.Pairs[i])
		}
	}
	// c.Networks has the most specific service first, so a later one must not overwrite its
	// entry.
	for rank, n := range c.Networks {
		ranked := encodePair(c.Pairs[n.Index])
		ranked.MatchOrder = uint32(rank)
		for _, proto := range partition.ProtosWithPorts {
			if key := lpmTrieKey(proto, n.VIP, n.Port); (n.Proto == 0 || n.Proto == proto) && networks[key] == nil {
				networks[key] = ranked
			}
		}
	}
	for r, i := range c.Replies {
		replies[hashMapKey(r.Proto, netip.Addr{}, r.Port)] = encodePair(c.Pairs[i])
	}
	all := map[string]mapEntries{
		"more_vips": prefixSet(d.VIPs[min(len(d.VIPs), maxInlineVIPs):]), "services": services, "networks": networks, "replies": replies,
	}
	if d.Inside != nil {
		all["real_servers"] = prefixSet(d.Inside.Networks)
	}
	return all
}

func prefixSet(networks []netip.Prefix) mapEntries {
	set := mapEntries{}
	for _, n := range networks {
		set[lpmTrieKey(0, n, 0)] = true
	}
	return set
}

func encodePair(p partition.Pair) cPair {
	return cPair{From: encodeDivision(p.From), To: encodeDivision(p.To), DivisionsDiffer: p.Differs()}
}

func encodeDivision(d partition.Division) cDivision {
	return cDivision{
		Sense: uint16(d.Sense), Method: uint16(d.Method),
		Mask4: [4]byte(net.CIDRMask(d.Bits(true), 32)), Mask6: cAddress(net.CIDRMask(d.Bits(false), 128)),
	}
}

func hashMapKey(proto uint8, a netip.Addr, port uint16) cEndpoint {
	e := cEndpoint{PrefixLen: endpointKeyBits, Proto: proto}
	switch {
	case a.Is4():
		e.IPVersion = 4
	case a.Is6():
		e.IPVersion = 6
	}
	binary.BigEndian.PutUint16(e.Port[:], port)
	copy(e.Address[:], a.AsSlice())
	return e
}

func lpmTrieKey(proto uint8, n netip.Prefix, port uint16) cEndpoint {
	e := hashMapKey(proto, n.Addr(), port)
	e.PrefixLen = endpointHeadBits + uint32(n.Bits())
	return e
}
