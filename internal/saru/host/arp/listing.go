package arp

import (
	"cmp"
	"context"
	"net/netip"
	"slices"
	"time"

	"github.com/vishvananda/netlink"

	"saru/internal/base/task"
	"saru/internal/kernel/nl"
)

const (
	// listInterval is how often the hosts are listed while the link checks are answered.
	listInterval = 5 * time.Second
	// minListInterval is the least time between two listings.
	minListInterval = 500 * time.Millisecond
	// minRoutineAge is how long ago a router or the stand-in must have been asked to be asked again.
	minRoutineAge = listInterval - time.Second
	// maxNeighbours is how many hosts are taken from the kernel's neighbour table.
	maxNeighbours = 8
)

// Addresses for documentation (RFC 5737, RFC 3849) stand for clients when the default routes
// are looked up. Nothing is sent to them.
var exampleClients = []netip.Addr{netip.MustParseAddr("203.0.113.255"), netip.MustParseAddr("2001:db8:ffff:ffff::")}

// A StandIn is a host to ask if the routers fail. The zero value names none.
type StandIn struct {
	Addr netip.Addr
	Role Role
}

// Run keeps the hosts, the routers' MACs and the stand-in current, until ctx ends.
func (p *Port) Run(ctx context.Context) error {
	var named StandIn
	for ctx.Err() == nil {
		p.FollowOwnMAC()
		p.ListHosts()
		p.AskRouters(ctx, minRoutineAge)
		if standIn := p.chooseStandIn(ctx); standIn != named {
			named = standIn
			p.config.OnStandInChanged(named)
		}
		task.Pause(ctx, minListInterval)
		select {
		case <-ctx.Done():
		case <-p.listNeeded:
		case <-time.After(task.UntilNextPeriod(listInterval)):
		}
	}
	return nil
}

// chooseStandIn returns a host that would outlive the routers, if possible a client. It asks that
// host now and then, so that one which has left the LAN is replaced.
func (p *Port) chooseStandIn(ctx context.Context) StandIn {
	now := p.agent.now()
	list := p.agent.list.Load().forLinkCheck()
	outlivesRouters := func(h host) bool {
		routerWithSameMAC := list.find(func(r host) bool { return r.role == Router && r.mac() == h.mac() })
		return h.role != Router && (routerWithSameMAC == nil || h.mac() == [6]byte{})
	}
	standIn := list.findLikeliest(now, func(h host) bool { return h.role == Client && !h.isSilent(now) && outlivesRouters(h) })
	if standIn == nil {
		standIn = list.findLikeliest(now, outlivesRouters)
	}
	if standIn == nil || p.lacksNeededRouter() {
		return StandIn{}
	}
	if p.agent.standInAskedAt.renew(now, minRoutineAge) {
		retry(ctx, func() bool { return p.askHost(standIn, paced) })
	}
	if standIn.isSilent(now) {
		return StandIn{}
	}
	return StandIn{Addr: standIn.addr, Role: standIn.role}
}

// ListHosts gives the agent the hosts that the share and the kernel know now.
func (p *Port) ListHosts() {
	// The kernel comes first, because it may be slow, and AddClient may be called meanwhile.
	routers, ownIPv4 := p.findRouters(), p.listOwnIPv4()
	neighbours, staticMACs := p.readNeighbours()
	byRole, directors := p.config.FindHosts()
	var found []host
	add := func(role Role, addrs []netip.Addr) {
		for _, a := range addrs {
			if p.mayAsk(a, directors) {
				found = append(found, host{addr: a, role: role, staticMAC: staticMACs[a]})
			}
		}
	}
	add(Router, routers)
	add(Client, byRole[Client])
	add(PingNode, slices.DeleteFunc(slices.Clone(byRole[PingNode]), p.IsElsewhere))
	add(Neighbour, slices.Concat(byRole[Neighbour], neighbours))
	p.agent.setFindings(p, found, ownIPv4)
}

// AddClient lets the link checks use a new client before the next listing. After a split it may be
// the only host that answers.
func (p *Port) AddClient(a netip.Addr) {
	if _, directors := p.config.FindHosts(); !p.mayAsk(a, directors) {
		return
	}
	p.agent.mu.Lock()
	defer p.agent.mu.Unlock()
	p.findings = append(p.findings, host{addr: a, role: Client})
	p.agent.mergeFindingsLocked(p.agent.list.Load().ownIPv4)
}

func (p *Port) mayAsk(a netip.Addr, directors []netip.Addr) bool {
	return a.IsValid() && !slices.Contains(directors, a) && !p.config.IsVirtual(a)
}

// findRouters returns the default router of each family, if it has that family and is on this LAN.
func (p *Port) findRouters() (routers []netip.Addr) {
	for _, client := range exampleClients {
		route, err := nl.FindRoute(client, nil)
		if err == nil && route.LinkIndex == p.ifindex && route.Gateway.BitLen() == client.BitLen() {
			routers = append(routers, route.Gateway)
		}
	}
	return routers
}

// IsElsewhere reports whether a host is behind a router, or on another interface.
func (p *Port) IsElsewhere(a netip.Addr) bool {
	route, err := nl.FindRoute(a, nil)
	return err == nil && (route.LinkIndex != p.ifindex || route.Gateway.IsValid())
}

// readNeighbours returns the kernel's neighbours that have answered most recently, and the entries
// that an operator or a routing daemon has made.
func (p *Port) readNeighbours() (recent []netip.Addr, staticMACs map[netip.Addr][6]byte) {
	staticMACs = map[netip.Addr][6]byte{}
	all := nl.ListNeighbours(p.ifindex)
	slices.SortFunc(all, func(a, b netlink.Neigh) int { return cmp.Compare(a.Confirmed, b.Confirmed) })
	for _, e := range all {
		isExternal := e.Flags&netlink.NTF_EXT_LEARNED != 0 || e.FlagsExt != 0
		if isExternal || e.State&(netlink.NUD_PERMANENT|netlink.NUD_NOARP) != 0 {
			staticMACs[nl.AddrOf(e.IP)] = [6]byte(e.HardwareAddr)
		} else if len(recent) < maxNeighbours {
			recent = append(recent, nl.AddrOf(e.IP))
		}
	}
	return recent, staticMACs
}

// ListNeighbourMACs returns the MACs in the kernel's neighbour table, by address.
func (p *Port) ListNeighbourMACs() map[netip.Addr]string {
	macByAddr := map[netip.Addr]string{}
	for _, e := range nl.ListNeighbours(p.ifindex) {
		macByAddr[nl.AddrOf(e.IP)] = e.HardwareAddr.String()
	}
	return macByAddr
}

// listOwnIPv4 returns the possible sources for ARP requests. A virtual address would draw the host's
// traffic to this director.
func (p *Port) listOwnIPv4() (own []netip.Prefix) {
	conn, err := nl.Dial()
	if err != nil {
		return own
	}
	defer conn.Close()
	// After an error the list is empty, and a probe serves as well.
	addrs, _ := conn.Addrs(p.ifindex)
	for _, entry := range addrs {
		if a := entry.Addr(); a.Is4() && !p.config.IsVirtual(a) {
			own = append(own, entry.Prefix)
		}
	}
	return own
}
