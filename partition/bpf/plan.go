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

// These types have the layouts of the C types of the same names in plan.h and filter.bpf.c.
type (
	address [16]byte

	division struct {
		Sense, Method uint16
		Mask4         [4]byte
		Mask6         address
	}

	pair struct {
		From, To division
		Rank     uint32
		Differs  bool
		_        [3]byte
	}

	network struct {
		Address, Mask address
		Version       uint32
	}

	endpoint struct {
		Bits           uint32
		Version, Proto uint8
		Port           [2]byte
		Address        address
	}

	plan struct {
		Buckets, Seed       uint32
		Standard, ByAddress pair
		VIPs                [maxInlineVIPs]network

		HasMoreVIPs, HasExact, HasAnyPort, HasNetworks bool

		Differs bool
		Slot    uint8
		_       [2]byte
	}

	lan struct {
		SharedMAC, SecondMAC [8]byte
		InsideIfindex        uint64
		FragmentInterval     time.Duration
		Pass                 [4]byte
		Forwards             bool
		_                    [3]byte
	}
)

const (
	// maxInlineVIPs is how many virtual addresses the struct plan holds. The rest are in the
	// map more_vips.
	maxInlineVIPs = 4

	// endpointHeadBits is the length of an endpoint's version, protocol and port.
	endpointHeadBits = 32
	endpointBits     = endpointHeadBits + 128
)

func lanConstants(cfg *nft.Config, insideIfindex int, pass [4]byte) lan {
	l := lan{FragmentInterval: time.Second / time.Duration(cmp.Or(cfg.Fragments, nft.DefaultFragments))}
	l.Pass, l.Forwards = pass, cfg.Own
	copy(l.SharedMAC[:], cfg.MAC)
	l.SecondMAC = l.SharedMAC
	copy(l.SecondMAC[:], cfg.Flooded)
	if cfg.Inside != nil {
		copy(l.SecondMAC[:], cfg.Inside.MAC)
		l.InsideIfindex = uint64(insideIfindex)
	}
	return l
}

func planConstants(c *partition.Change, slot uint8) plan {
	d := c.From
	p := plan{
		Buckets: uint32(d.Buckets), Seed: d.Seed, Differs: c.Differs(), Slot: slot,
		Standard: encodePair(c.Pairs[0]), ByAddress: encodePair(partition.Pair{From: partition.OutboundDivision, To: partition.OutboundDivision}),
		HasMoreVIPs: len(d.VIPs) > maxInlineVIPs,
		HasExact:    len(c.Exact) > 0, HasAnyPort: len(c.AnyPort) > 0, HasNetworks: len(c.Networks) > 0,
	}
	for i, v := range d.VIPs[:min(len(d.VIPs), maxInlineVIPs)] {
		e := trieKey(0, v, 0)
		p.VIPs[i] = network{e.Address, address(net.CIDRMask(v.Bits(), 128)), uint32(e.Version)}
	}
	return p
}

// mapEntries is the content of one of the maps in plan.h.
type mapEntries map[endpoint]any

// planMaps returns the contents of the maps in plan.h, by name.
func planMaps(c *partition.Change) map[string]mapEntries {
	d := c.From
	services, networks, replies := mapEntries{}, mapEntries{}, mapEntries{}
	for _, level := range []map[partition.Endpoint]int{c.Exact, c.AnyPort} {
		for e, i := range level {
			services[hashKey(e.Proto, e.Addr, e.Port)] = encodePair(c.Pairs[i])
		}
	}
	// The most specific network comes first, and keeps its key.
	for rank, n := range c.Networks {
		ranked := encodePair(c.Pairs[n.Index])
		ranked.Rank = uint32(rank)
		for _, proto := range partition.ProtosWithPorts {
			if key := trieKey(proto, n.VIP, n.Port); (n.Proto == 0 || n.Proto == proto) && networks[key] == nil {
				networks[key] = ranked
			}
		}
	}
	for r, i := range c.Replies {
		replies[hashKey(r.Proto, netip.Addr{}, r.Port)] = encodePair(c.Pairs[i])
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
		set[trieKey(0, n, 0)] = true
	}
	return set
}

func encodePair(p partition.Pair) pair {
	return pair{From: encodeDivision(p.From), To: encodeDivision(p.To), Differs: p.Differs()}
}

func encodeDivision(d partition.Division) division {
	return division{
		Sense: uint16(d.Sense), Method: uint16(d.Method),
		Mask4: [4]byte(net.CIDRMask(d.Bits(true), 32)), Mask6: address(net.CIDRMask(d.Bits(false), 128)),
	}
}

func hashKey(proto uint8, a netip.Addr, port uint16) endpoint {
	e := endpoint{Bits: endpointBits, Proto: proto}
	switch {
	case a.Is4():
		e.Version = 4
	case a.Is6():
		e.Version = 6
	}
	binary.BigEndian.PutUint16(e.Port[:], port)
	copy(e.Address[:], a.AsSlice())
	return e
}

func trieKey(proto uint8, n netip.Prefix, port uint16) endpoint {
	e := hashKey(proto, n.Addr(), port)
	e.Bits = endpointHeadBits + uint32(n.Bits())
	return e
}
