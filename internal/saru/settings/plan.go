package settings

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"saru/internal/config"
	"saru/partition"
	"saru/partition/nft"
)

// Plan returns the share's virtual addresses and services, each with its division.
func (s *Share) Plan() partition.Plan {
	p := partition.Plan{
		VIPs: s.VIPs, Buckets: s.BucketCount, Seed: s.HashSeed,
		Default: partition.Division{Sense: s.HashedField, Method: s.BucketMethod}, Services: s.ServiceDivisions,
	}
	if s.Mode.DealsAddresses() {
		// No packet depends on the plan. Probes need one in which their ports lead to every bucket.
		p.Default = partition.Division{Sense: partition.SrcAddr | partition.SrcPort, Method: partition.ByHash}
	}
	s.addRealServerSide(&p)
	return p
}

// addRealServerSide adds the real servers' side to a plan. The gateway counts as a virtual address,
// since exactly one director must answer each packet for it.
func (s *Share) addRealServerSide(p *partition.Plan) {
	if s.RealServerSide == nil {
		return
	}
	p.VIPs = append(slices.Clone(p.VIPs), partition.Hosts(s.RealServerSide.GatewayAddr)...)
	p.Inside = &partition.Inside{Networks: s.RealServerSide.Networks, Replies: s.NATReplyPorts}
}

// OutboundVIP returns the virtual address that is the source of the flows that real servers
// begin. One on share.interface is preferred, since those flows leave towards the clients.
func (s *Share) OutboundVIP() netip.Addr {
	for _, v := range slices.Concat(s.VIPsOn(s.Interface), s.VIPs) {
		if v.IsSingleIP() && v.Addr().Is4() == s.RealServerSide.GatewayAddr.Is4() {
			return v.Addr()
		}
	}
	// Validation refuses a share without such an address.
	return netip.Addr{}
}

// Shape returns the plan hash: a hash of all settings that decide which director admits a
// packet. Directors with different shapes must not divide a share between them.
func (s *Share) Shape() uint64 {
	plan := ""
	// NewDivider fails only if there is no share, or if validation refuses it.
	if d, err := partition.NewDivider(s.Plan()); err == nil {
		plan = d.Shape()
	}
	if s.OnlyElects() {
		// This keeps a mere member out, which would take the share and run nothing.
		plan = fmt.Sprint("no address ", s.BucketCount)
	}
	if s.Mode.IsRouted() {
		// No packet depends on the buckets, so the directors need to agree on the election only.
		plan = fmt.Sprint("routed ", s.BucketCount, s.ElectsOwner())
	}
	return s.hashWithPlan(plan)
}

// hashWithPlan hashes a plan's text together with the other settings that Shape covers.
func (s *Share) hashWithPlan(plan string) uint64 {
	quorum := "lan"
	if len(s.Voters) > 0 {
		// The voters' names are left out, so that they can be changed one at a time.
		quorum = "majority"
	}
	h := sha256.New()
	mac := s.MAC.String()
	if s.Mode.ForwardsFrames() {
		// Hash a constant instead of the MAC, which differs between directors.
		mac = "forward"
	} else if s.Mode.UsesOwnMAC() {
		mac = s.Mode.String()
	}
	fmt.Fprintf(h, "saru shape 2 %d %s %s; %s", s.ID, mac, quorum, plan)
	if s.RealServerSide != nil {
		fmt.Fprintf(h, "; %v %v", s.RealServerSide.GatewayAddr, s.RealServerSide.SharedMAC)
	}
	return binary.BigEndian.Uint64(h.Sum(nil))
}

// ShapeWithoutServices returns the plan hash without the per-service divisions that are
// derived from IPVS. So it depends only on the configuration file.
func (s *Share) ShapeWithoutServices() uint64 { return s.WithoutServices().Shape() }

// WithoutServices returns a copy of s without what was derived from IPVS.
func (s *Share) WithoutServices() *Share {
	base := *s
	base.ServiceDivisions = nil
	base.NATReplyPorts = nil
	base.inherited = nil
	return &base
}

// ShapeText formats a plan hash (see Share.Shape) in hexadecimal, for gossip and for syncd.
func ShapeText(shape uint64) string { return fmt.Sprintf("%016x", shape) }

// TablePrefix is the prefix of saru's table names in nftables.
const TablePrefix = "saru"

// TableName returns the name of the share's table in nftables.
func (s *Share) TableName() string {
	if s.indexInConfig == 0 {
		return TablePrefix
	}
	return fmt.Sprintf("%s-%d", TablePrefix, s.ID)
}

// FilterConfig returns the configuration of the share's filter.
func (s *Share) FilterConfig() nft.Config {
	c := nft.Config{
		Name: s.TableName(), Interface: s.Interface, MAC: s.MAC, Lease: s.KernelLease(), ShareID: s.ID, Backstop: s.UsesIPVS,
		Plan: s.Plan(), Fragments: s.MaxFragmentsPerSecond, ShortLeases: s.ShortLeases, Inside: s.filterRealServerSide(), Own: s.Mode.ForwardsFrames(),
	}
	c.NATSources = s.ListNATSources()
	c.Local = s.KeepsLocalConns()
	c.ResetsAtOnce = !s.UsesIPVS && s.Mode.HasSingleOwner()
	if s.UsesIPVS {
		c.ResetDelay = s.TCPResetDelay
	}
	if s.Mode.RewritesDestinationMAC() {
		c.MAC = s.SharedMAC
		c.Relabeled = true
		c.FurtherInterfaces = s.FurtherInterfaces()
	} else if s.Mode.UsesOwnMAC() && s.AcceptsSharedMAC() {
		c.Flooded = s.SharedMAC
	}
	return c
}

// filterRealServerSide returns the part of the filter's configuration that describes the real
// servers' LAN under LVS-NAT, or nil.
func (s *Share) filterRealServerSide() *nft.Inside {
	if s.RealServerSide == nil {
		return nil
	}
	return &nft.Inside{Interface: s.RealServerSide.Interface, MAC: s.RealServerSide.SharedMAC, From: s.OutboundVIP()}
}

// A Gather is the value of share.gather. Some virtual services must be divided by the client's
// address on all ports. Gather selects which of them impose that division on the other
// services of their virtual address.
type Gather uint8

// The values of share.gather.
const (
	// GatherAll applies the division by client address to the other services in all cases. It
	// is the default, because version 0.1.0 always behaves so, and directors that derive
	// different divisions cannot serve together.
	GatherAll Gather = iota
	// GatherMarks does so only for persistent firewall marks. That is the least that is always
	// correct, since IPVS looks a packet's mark up before its port (ip_vs_service_find in
	// net/netfilter/ipvs/ip_vs_ctl.c).
	GatherMarks
	// GatherNone lets every other service keep its own division. That is correct only if no
	// packet of those services gets a persistent firewall mark.
	GatherNone
)

var gatherNames = []string{GatherAll: "all", GatherMarks: "marks", GatherNone: "none"}

func (g Gather) String() string { return gatherNames[g] }

func parseGather(text string) (Gather, error) {
	i := slices.Index(gatherNames, strings.ToLower(strings.TrimSpace(text)))
	if i < 0 {
		return 0, config.Invalidf("share.gather = %q: no such value; use %q, %q or %q", text, GatherAll, GatherMarks, GatherNone)
	}
	return Gather(i), nil
}
