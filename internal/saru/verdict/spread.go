package verdict

import (
	"net/netip"
	"slices"
)

// maxAddressesInReport exceeds the virtual addresses and next hops that a share can have.
const maxAddressesInReport = 2048

// Spread is what a director tells the others in mode spread.
type Spread struct {
	// Addresses has the virtual addresses and next hops for which the director can answer, sorted.
	Addresses []netip.Prefix `json:"addresses"`
	// ServedThroughNextHops has the other directors' virtual IPs of which it has lately had clients.
	ServedThroughNextHops []netip.Addr `json:"served_through_next_hops,omitempty"`
}

func (s *Spread) normalize() {
	s.Addresses = s.Addresses[:min(len(s.Addresses), maxAddressesInReport)]
	slices.SortFunc(s.Addresses, netip.Prefix.Compare)
	s.ServedThroughNextHops = s.ServedThroughNextHops[:min(len(s.ServedThroughNextHops), maxAddressesInReport)]
}
