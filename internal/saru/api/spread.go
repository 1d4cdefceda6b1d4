package api

import (
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"saru/internal/base/printable"
	"saru/internal/daemon/metrics"
	"saru/internal/saru/verdict/changes"
)

// SpreadStatus describes a share in mode spread.
type SpreadStatus struct {
	// Addresses has the virtual addresses, and then the next hops.
	Addresses []DealtAddress `json:"addresses"`
	// PeerMACs has the MACs with which the other directors answer.
	PeerMACs []string `json:"peer_macs,omitempty"`
	// Guard is nil with target = "local".
	Guard *GuardStatus `json:"guard,omitempty"`
}

// A DealtAddress is an address, and the director that answers ARP for it.
type DealtAddress struct {
	Addr      string `json:"address"`
	IsNextHop bool   `json:"next_hop,omitempty"`
	// Director is empty while none answers.
	Director string `json:"director"`
}

// dealsAddresses reports whether the share is in mode spread. A witness knows that, but has no SpreadStatus.
func (s *ShareStatus) dealsAddresses() bool { return s.Mode == "spread" }

// list returns the next hops or the virtual addresses of a director, and how many all directors have.
func (s *SpreadStatus) list(director string, wantsNextHops bool) (own []string, total int) {
	for _, a := range s.Addresses {
		if a.IsNextHop != wantsNextHops {
			continue
		}
		total++
		if a.Director == director {
			own = append(own, a.Addr)
		}
	}
	return own, total
}

// describeAddressesOf names the addresses of a director, or returns "".
func (s *SpreadStatus) describeAddressesOf(director string) string {
	vips, _ := s.list(director, false)
	hops, _ := s.list(director, true)
	parts := []string{printable.JoinAbbreviated(vips)}
	if len(hops) == 1 {
		parts = append(parts, "next hop "+hops[0])
	} else if len(hops) > 1 {
		parts = append(parts, "next hops "+printable.JoinAbbreviated(hops))
	}
	return strings.Join(slices.DeleteFunc(parts, func(text string) bool { return text == "" }), "; ")
}

// addSpread describes a director of a share in mode spread. Its part of the clients is that of the
// next hops, or without those that of the virtual addresses.
func (n *Node) addSpread(share *ShareSummary) {
	s, name := share.Share.Spread, n.Name
	if s == nil {
		n.ClientPercent = "-"
		return
	}
	if n.IsMissing {
		// A director that was never heard has no name, like the holder of an unanswered address.
		name = "-"
	}
	own, total := s.list(name, true)
	if total == 0 {
		own, total = s.list(name, false)
	}
	n.ClientPercent = changes.FormatPercent(len(own), total)
	n.Addresses = s.describeAddressesOf(name)
	ready := slices.DeleteFunc(slices.Clone(share.Members), func(m MemberStatus) bool { return m.State != "ready" || m.Role == "witness" })
	if n.State == "ready" && n.StateReason == "" && n.Addresses == "" && total < len(ready) {
		n.StateReason = "stands by; to give it clients, add addresses to share.next_hops"
	}
}

// addDeal adds a line for each director that answers for addresses.
func (st *Status) addDeal(p *page, share *ShareSummary) {
	s := share.Share.Spread
	for _, n := range st.ListNodes(share) {
		if n.Addresses != "" {
			p.addField("", "%s has %s", n.ShortName, n.Addresses)
		}
	}
	if text := s.describeAddressesOf(""); text != "" {
		p.addField("", "nobody has %s", text)
	}
}

// writeSpreadMetrics adds the addresses of each share in mode spread.
func (st *Status) writeSpreadMetrics(s *metrics.Sink) {
	for _, share := range st.allShares() {
		if share.Share.Spread == nil {
			continue
		}
		for _, a := range share.Share.Spread.Addresses {
			s.Flag("spread_address_held", "1 while this director answers for a virtual IP or next hop, in mode spread.", a.Director == st.Node,
				"share", strconv.Itoa(share.Share.ID), "address", a.Addr)
		}
	}
}

// printSpread is Print for a share in mode spread.
func (e *FlowExplanation) printSpread(w io.Writer) error {
	director := orDash(e.Owner) + ", which answers for the virtual IP"
	if len(e.NewFlowAcceptors) > 1 {
		director += "; through the next hops the router chooses one of: " + joinDirectors(e.NewFlowAcceptors)
	}
	_, err := fmt.Fprintf(w, `flow      %s
director  %s
why       in mode spread every director forwards each packet that it gets
show      %s
`, e.Flow, director, e.TcpdumpCommand)
	return err
}
