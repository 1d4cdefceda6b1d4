package settings

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"net/netip"
	"slices"

	"saru/partition"
	"saru/partition/nft"
)

// Plan is how the share is divided.
func (s *Share) Plan() partition.Plan {
	p := partition.Plan{
		VIPs: s.VIPs, Buckets: s.Buckets, Seed: s.Seed,
		Default: partition.Division{Sense: s.Sense, Method: s.Method}, Services: s.Services,
	}
	s.planInside(&p)
	return p
}

// planInside adds the inside to a plan: the gateway's address is one that
// exactly one director answers for.
func (s *Share) planInside(p *partition.Plan) {
	if s.Inside == nil {
		return
	}
	p.VIPs = append(slices.Clone(p.VIPs), partition.Hosts(s.Inside.Address)...)
	p.Inside = &partition.Inside{Networks: s.Inside.Networks, Replies: s.Replies}
}

// Outward returns the virtual address that real servers' own flows leave with.
func (s *Share) Outward() netip.Addr {
	for _, v := range s.VIPs {
		if v.IsSingleIP() && v.Addr().Is4() == s.Inside.Address.Is4() {
			return v.Addr()
		}
	}
	return netip.Addr{} // refused when the configuration was read
}

// Shape is the hash of all that decides a packet: directors that differ in it
// must not divide a share between them.
func (s *Share) Shape() uint64 {
	quorum := "lan"
	if len(s.Voters) > 0 {
		quorum = "majority" // without the voters, so that one at a time can change
	}
	plan := ""
	if d, err := partition.NewDivider(s.Plan()); err == nil { // else there is no share, or it was refused
		plan = d.Shape()
	}
	h := sha256.New()
	mac := s.MAC.String()
	if s.Mode.Forwards() {
		mac = "forward" // each has its own; mode auto works beside mode forward
	} else if s.Mode.UsesOwnMAC() {
		mac = s.Mode.String()
	}
	fmt.Fprintf(h, "saru shape 2 %d %s %s; %s", s.ID, mac, quorum, plan)
	if s.Inside != nil {
		fmt.Fprintf(h, "; %v %v", s.Inside.Address, s.Inside.MAC)
	}
	return binary.BigEndian.Uint64(h.Sum(nil))
}

// BaseShape is Shape without the part that follows from the services in IPVS.
func (s *Share) BaseShape() uint64 {
	base := *s
	base.Services, base.Replies = nil, nil
	return base.Shape()
}

// ShapeText formats a shape for gossip and for syncd.
func ShapeText(shape uint64) string { return fmt.Sprintf("%016x", shape) }

// OwnTables is the prefix of saru's table names in nftables.
const OwnTables = "saru"

// TableName is the share's table in nftables.
func (s *Share) TableName() string {
	if s.rank == 0 {
		return OwnTables
	}
	return fmt.Sprintf("%s-%d", OwnTables, s.ID)
}

// FilterConfig returns the configuration of the share's filter.
func (s *Share) FilterConfig() nft.Config {
	c := nft.Config{
		Name: s.TableName(), Interface: s.Interface, MAC: s.MAC, Lease: s.KernelLease(), ShareID: s.ID, Backstop: s.IPVS,
		Plan: s.Plan(), Fragments: s.Fragments, ShortLeases: s.ShortLeases, Inside: s.filterInside(), Own: s.Mode.Forwards(),
	}
	if s.IPVS {
		c.ResetDelay = s.ResetDelay
	}
	if s.Mode.Relabels() {
		c.MAC, c.Relabeled = s.SharedMAC, true
	} else if s.Mode.UsesOwnMAC() && s.Mode.UsesSharedMAC() {
		c.Flooded = s.SharedMAC
	}
	return c
}

// filterInside returns the inside of the filter's configuration.
func (s *Share) filterInside() *nft.Inside {
	if s.Inside == nil {
		return nil
	}
	return &nft.Inside{Interface: s.Inside.Interface, MAC: s.Inside.MAC, From: s.Outward()}
}
