package lanmode

import (
	"context"
	"math"
	"net"
	"net/netip"
	"slices"
	"time"

	"saru/internal/check/shortage"
	"saru/internal/saru/api"
	"saru/internal/saru/fitness/lanwatch"
	"saru/internal/saru/fitness/prober"
	"saru/internal/saru/host/arp"
	"saru/internal/saru/lanmode/filter"
	"saru/internal/saru/settings"
	"saru/partition"
	"saru/partition/lan"
	"saru/partition/nft"
)

// openedLANs returns the LANs on which the share has addresses: the real servers' LAN under
// LVS-NAT, and the clients' LANs.
func (m *Mode) openedLANs() (all []*lan.LAN) {
	if m.realServerLAN != nil {
		all = append(all, m.realServerLAN)
	}
	return append(all, m.clientLANs...)
}

// openClientLANs opens a LAN on each of the share's interfaces. That of share.interface may have
// no address.
func (m *Mode) openClientLANs() (err error) {
	s := m.Settings.Start
	for _, device := range s.Interfaces() {
		l, err := m.openLAN(device, s.LANAddressesOn(device), s.OwnMACOn(device))
		if err != nil {
			return err
		}
		m.clientLANs = append(m.clientLANs, l)
	}
	m.ownerMACs, err = lanwatch.OpenOwnerMACs(s)
	return err
}

// openLAN adds addresses to this machine, and prepares to answer ARP and NDP for them on device.
func (m *Mode) openLAN(device string, addresses []netip.Prefix, mac net.HardwareAddr) (*lan.LAN, error) {
	s, in := m.Settings.Start, m.Settings.Start.RealServerSide
	c := lan.Config{
		Interface: device, VIPs: addresses, MAC: mac, Own: m.Settings.Start.Mode.UsesOwnMAC(),
		Router:      in != nil && slices.Equal(addresses, partition.Hosts(in.GatewayAddr)),
		NoRedirects: in != nil && in.Interface == device && slices.Contains(s.Interfaces(), device),
		Changes:     m.Host.LANChanges,
		Answer:      func(netip.Addr) bool { return m.answersForVIPs() },
		Claimed:     m.handleForeignVIPClaim,
		Kept:        true, // The reconciler in repair.go repairs the LAN.
	}
	if s.Mode.UsesOwnMAC() && s.AcceptsSharedMAC() {
		c.Flooded = s.SharedMAC
	}
	// The real servers' gateway stays on lo of all directors.
	c.CallerMakesVIPsLocal = m.FloatingIPs != nil && !c.Router
	if s.UsesIPVS && !c.Router {
		c.CallsFrom = device
		if in != nil {
			// The real servers answer this address directly, and not through another director.
			c.CallsFrom = in.Interface
		}
	}
	// Splits are looked for on share.interface only.
	if !c.Router && device == s.Interface {
		c.Answer = m.noteClientHostAndAnswer
	}
	if configure := m.deliveryHooks.configureLAN; configure != nil {
		configure(&c)
	}
	l, err := lan.Open(c)
	if err == nil {
		m.announcers = append(m.announcers, m.newAnnouncer(l, c))
	}
	return l, err
}

// noteClientHostAndAnswer remembers a host that asks for a virtual address, and reports whether
// this director answers it.
func (m *Mode) noteClientHostAndAnswer(host netip.Addr) bool {
	m.splitWatcher.NoteClientHost(host)
	return m.answersForVIPs()
}

func (m *Mode) answersForVIPs() bool {
	return m.servesLeftovers.Load() || m.Engine.AnswersForVIPs()
}

// IsOwnAddress reports whether an address is among those for which this director answers, if it answers at all.
func (m *Mode) IsOwnAddress(a netip.Addr) bool { return m.spread == nil || m.spread.isOwn(a) }

// handleForeignVIPClaim handles another host's claim that a virtual address is at mac.
func (m *Mode) handleForeignVIPClaim(addr netip.Addr, mac net.HardwareAddr) {
	for _, a := range m.announcers {
		a.NoteClaim(addr)
	}
	switch {
	case !m.Settings.Start.Mode.UsesOwnMAC():
		m.LANWatcher.HandleVIPClaim(addr, mac)
	// During the first lease the other directors' MACs are still unknown, so their claims
	// would look foreign.
	case time.Since(m.startedAt) >= m.Settings.Start.Lease:
		if !m.ownerMACs.Has(mac) {
			m.LANWatcher.HandleVIPClaimUnlessFromDirector(addr, mac)
		}
		if m.IsOwnAddress(addr) {
			m.Engine.DefendVIPs(mac)
		}
		if m.Engine.HearsNothing() {
			m.Engine.YieldToSuccessor(mac, m.ownerMACs.Has(mac))
		}
	}
}

// findHostAddrs returns the neighbours' own addresses by MAC. A host with several gets its lowest
// IPv4 address.
func (m *Mode) findHostAddrs() map[string]netip.Addr {
	shares := m.Settings.LoadConfig().Shares
	addrByMAC := map[string]netip.Addr{}
	for _, port := range m.arpPortByDevice {
		for addr, mac := range port.ListNeighbourMACs() {
			isVirtual := slices.ContainsFunc(shares, func(s *settings.Share) bool { return s.IsVIP(addr) || s.IsNextHop(addr) })
			known, has := addrByMAC[mac]
			isLowest := !has || addr.Less(known)
			if addr.IsGlobalUnicast() && !isVirtual && isLowest {
				addrByMAC[mac] = addr
			}
		}
	}
	return addrByMAC
}

// askForVIPs sends ARP requests or solicitations for virtual addresses, each on its own LAN.
func (m *Mode) askForVIPs(ctx context.Context, addrs []netip.Addr) {
	for _, a := range addrs {
		for _, device := range m.Settings.Load().InterfacesOf(a) {
			if port := m.arpPortByDevice[device]; port != nil {
				port.AskForVIP(ctx, a)
			}
		}
	}
}

// requestVIPAnnouncement starts a series of gratuitous ARP or neighbour advertisements on each LAN, if
// this director answers for the virtual addresses. It never blocks.
func (m *Mode) requestVIPAnnouncement() {
	for _, a := range m.announcers {
		a.Announce()
	}
}

// newAnnouncer returns the announcer of a LAN. Its functions need the engine, which is opened later.
func (m *Mode) newAnnouncer(l *lan.LAN, c lan.Config) *arp.Announcer {
	return m.arpPortByDevice[c.Interface].NewAnnouncer(arp.AnnouncerConfig{
		Log: m.Log, LAN: c,
		ListAddrs: func() []netip.Addr {
			return slices.DeleteFunc(listAnnouncedAddrs(l, c.Own), func(a netip.Addr) bool { return !m.IsOwnAddress(a) })
		},
		IsOwner: func() bool { return m.Engine.AnswersForVIPs() },
		// Such a director has probably been replaced. Wherever its frames still arrive, they
		// would draw hosts away from its successor.
		MustWait:     func() bool { return m.Engine.HearsNothing() },
		BeforeFrames: func() { m.ownerMACs.Send() },
	})
}

// listAnnouncedAddrs returns the single addresses of a LAN. With usesOwnMAC it adds those of the virtual
// networks that hosts resolve by ARP, since their MAC changes with the master.
func listAnnouncedAddrs(l *lan.LAN, usesOwnMAC bool) (addrs []netip.Addr) {
	var networks []netip.Prefix
	for _, v := range l.VIPs() {
		if v.IsSingleIP() {
			addrs = append(addrs, v.Addr())
		} else if usesOwnMAC && v.Addr().Is4() {
			networks = append(networks, v)
		}
	}
	if len(networks) == 0 {
		return addrs
	}
	// An error means that the interface is gone, which restarts the share.
	subnets, _ := l.Addrs()
	tooLarge, err := l.UnannouncedNetworks()
	if err != nil {
		return addrs
	}
	for _, v := range networks {
		if slices.Contains(tooLarge, v) || !slices.ContainsFunc(subnets, v.Overlaps) {
			continue
		}
		// A reload may have changed the networks since they were listed, so their size is bounded here too.
		for a := v.Addr(); v.Contains(a) && len(addrs) < math.MaxInt16; a = a.Next() {
			addrs = append(addrs, a)
		}
	}
	return addrs
}

// logFirewallRulesAndLargeNetworks logs firewall rules that drop the share's packets, and
// networks too large to announce.
func (m *Mode) logFirewallRulesAndLargeNetworks() {
	all, err := nft.Obstacles(settings.TablePrefix, m.Settings.Start.ForwardsReplies())
	if err != nil {
		m.Log.Warn("cannot read the firewall rules", "err", err)
	}
	for _, o := range all {
		// A correct firewall is listed too, so this is no warning.
		m.Log.Info("a firewall rule may drop the share's packets", "where", o.Where, "effect", o.What)
	}
	// Virtual networks are always on share.interface.
	tooLarge, err := m.clientLANs[0].UnannouncedNetworks()
	if err != nil {
		m.Log.Warn("cannot read the LAN's subnets", "err", err)
	}
	for _, v := range tooLarge {
		m.Log.Warn("a virtual network on the LAN is too large to be announced when the master changes; "+
			"use a smaller one, or one outside of the LAN's subnet with a route via a single virtual IP", "network", v)
	}
}

// diagnoseProbeFailure checks this machine for common reasons why probes fail: a firewall that
// drops by default, LAN faults, a stale virtual address, or another tool's tc program.
func (m *Mode) diagnoseProbeFailure(ctx context.Context) prober.Diagnosis {
	drops, err := nft.PolicyObstacles(settings.TablePrefix, m.Settings.Start.ForwardsReplies())
	claims, _ := m.LANWatcher.AddressConflicts.Recent(time.Now())
	own, _ := m.Host.FindStrayVIPs(m.clientLANs[0]) // The reconciler reports the error.
	bpfFilter := filter.AsBPF(m.filter)
	faults, _ := m.Engine.Faults(ctx) // It fails only when ctx has ended.
	return prober.Diagnosis{
		IsConntrackFull:         shortage.ConntrackIsFull(),
		FirewallDropsByDefault:  err == nil && len(drops) > 0,
		Faults:                  faults,
		HasStaleVIP:             len(own) > 0 || slices.ContainsFunc(claims, func(c api.AddressConflict) bool { return !c.HasEnded }),
		OtherTCProgramRunsFirst: bpfFilter != nil && bpfFilter.Preceded(len(m.Settings.Start.AllShareIDs)),
	}
}
