package preflight

import (
	"context"
	"net/netip"
	"slices"
	"time"

	"saru/internal/config"
	"saru/internal/daemon/checklist"
	"saru/internal/daemon/control"
	"saru/internal/saru/api"
	"saru/internal/saru/fault"
	"saru/internal/saru/settings"
	"saru/partition/lan"
)

// nextHopsPerSecond keeps a serving director's requests, three for each address, below the 15 frames
// a second at which a switch that inspects ARP disables the port.
const nextHopsPerSecond = 4

// checkNextHops returns an error if s has a next hop that belongs to another host. Only a running
// saru can tell such a host from a director.
func checkNextHops(ctx context.Context, l *checklist.List, s *settings.Share, hasRunningPeer bool) error {
	if len(s.NextHops) == 0 {
		return nil
	}
	if st, err := (api.Client{LocalDaemon: control.NewClient(s.File.Control.Socket)}).Status(ctx, ""); err == nil {
		for _, running := range st.Shares {
			if running.Share.ID != s.ID || running.Share.Spread == nil {
				continue
			}
			if err := CheckAddedNextHops(ctx, s, running.Share.Spread); err != nil {
				return err
			}
		}
	}
	listNextHopOwners(ctx, l, s, hasRunningPeer)
	return nil
}

// CheckAddedNextHops returns an error if a host other than a director answers for a next hop that s
// has, and the running share lacks.
//
// BUG(saru): A start takes such a next hop, and only raises an alarm. It cannot tell a host from a
// director before gossip has brought the directors' MACs.
func CheckAddedNextHops(ctx context.Context, s *settings.Share, running *api.SpreadStatus) error {
	var added []netip.Addr
	for _, hop := range s.NextHops {
		if !slices.ContainsFunc(running.Addresses, func(a api.DealtAddress) bool { return a.Addr == hop.Addr().String() }) {
			added = append(added, hop.Addr())
		}
	}
	for hops := range slices.Chunk(added, nextHopsPerSecond) {
		// An interface that cannot be asked has a fault of its own.
		macByAddr, _ := lan.Probe(ctx, s.Interface, hops, time.Second)
		for _, hop := range hops {
			if mac := macByAddr[hop]; mac != nil && !slices.Contains(running.PeerMACs, mac.String()) {
				return config.Invalidf("%s", fault.AddressConflict{Addr: hop.String(), MAC: mac.String(), IsNextHop: true}.Text())
			}
		}
	}
	return nil
}

// listNextHopOwners lists the hosts that answer for next hops. Unlike a virtual IP, a next hop
// cannot belong to the program that saru replaces, so only another director may have it.
func listNextHopOwners(ctx context.Context, l *checklist.List, s *settings.Share, hasRunningPeer bool) {
	const label = "next hops"
	var hops []netip.Addr
	for _, hop := range s.NextHops {
		hops = append(hops, hop.Addr())
	}
	if len(hops) == 0 {
		return
	}
	found, err := lan.Probe(ctx, s.Interface, hops, chooseProbeTime(len(hops)))
	if err != nil {
		l.Notef(label, "not checked: %v", err)
		return
	}
	for _, a := range groupByMAC(hops, found) {
		switch mac := found[a[0]]; {
		case mac == nil:
			l.Detailf(label, "%v: no other host on %s answers for %s", a, s.Interface, a.choose("it", "them"))
		case hasRunningPeer:
			l.Notef(label, "%v: answered by %v; is that a director of this cluster?", a, mac)
		default:
			l.Warnf(label, "%s %v: answered by %v, although no other director was found; saru would take that host's packets, so put free addresses into share.next_hops",
				a.choose("next hop", "next hops"), a, mac)
		}
	}
}
