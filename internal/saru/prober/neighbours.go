package prober

import (
	"cmp"
	"context"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"saru/internal/saru/probe"
	"saru/internal/task"
)

const (
	// neighboursWithin is the time that neighbours have to answer.
	neighboursWithin = 500 * time.Millisecond
	// routersEvery is the time between two looks at the routes.
	routersEvery = 5 * time.Second
	// maxReferences is how many learnt neighbours a director asks at once.
	maxReferences = 8
)

// neighbours knows the other hosts on the clients' LAN: the routers, which probes are sent
// through, and whether anybody answers at all. The kernel does the asking, with ordinary ARP
// requests and solicitations. lan.Probe would look like a claim to a neighbour's address.
type neighbours struct {
	device string
	pings  []netip.Addr
	alone  atomic.Bool // other directors live, and none of their frames comes

	mu      sync.Mutex
	routers map[bool][6]byte // by whether they route IPv4
	hears   probe.Reach
}

// router returns the MAC of the default router, or zero if it is not on this LAN.
func (n *neighbours) router(is4 bool) [6]byte {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.routers[is4]
}

// reach says which of two directors has lost the LAN: the one that no neighbour answers.
func (n *neighbours) reach() probe.Reach {
	n.mu.Lock()
	defer n.mu.Unlock()
	if !n.alone.Load() {
		n.hears = probe.NotKnown
	}
	return n.hears
}

// watch asks until ctx ends.
func (n *neighbours) watch(ctx context.Context) {
	var looked time.Time
	var learnt []netip.Addr
	for task.NextRound(ctx, neighboursWithin) {
		alone := n.alone.Load()
		if !alone && time.Since(looked) < routersEvery {
			continue
		}
		looked = time.Now()
		link, err := netlink.LinkByName(n.device)
		if err != nil {
			continue // the share is closed meanwhile
		}
		index := link.Attrs().Index
		router4, router6 := gateway(index, faraway4), gateway(index, faraway6)
		whom := slices.DeleteFunc([]netip.Addr{router4, router6}, func(a netip.Addr) bool { return !a.IsValid() })
		if alone {
			if heard := lastHeard(index); len(heard) > 0 { // the kernel forgets those that do not answer
				learnt = heard
			}
			whom = slices.Concat(whom, n.pings, learnt)
		}
		macs, answered := askNeighbours(ctx, index, whom)
		n.mu.Lock()
		n.routers = map[bool][6]byte{true: macs[router4], false: macs[router6]}
		switch {
		case !alone:
		case answered:
			n.hears = probe.HearsOthers
		default:
			n.hears = probe.HearsNobody
		}
		n.mu.Unlock()
	}
}

// Addresses for documentation (RFC 5737, RFC 3849) stand for clients when the default route
// is looked up. Nothing is sent to them.
var faraway4, faraway6 = net.ParseIP("203.0.113.255"), net.ParseIP("2001:db8:ffff:ffff::")

// gateway returns the next hop to an address, if it is on the interface with that index.
func gateway(index int, to net.IP) netip.Addr {
	routes, err := netlink.RouteGet(to)
	if err != nil || len(routes) == 0 || routes[0].LinkIndex != index {
		return netip.Addr{}
	}
	return addrOfIP(routes[0].Gw)
}

func addrOfIP(ip net.IP) netip.Addr {
	a, _ := netip.AddrFromSlice(ip)
	return a.Unmap()
}

// neighbourTable returns the kernel's entries of an interface that have a MAC. NDA_IFINDEX
// has the kernel leave out those of other interfaces (net/core/neighbour.c,
// neigh_ifindex_filtered); netlink.NeighList would fetch them all.
func neighbourTable(index int) (entries []netlink.Neigh) {
	req := nl.NewNetlinkRequest(unix.RTM_GETNEIGH, unix.NLM_F_DUMP)
	req.AddData(&netlink.Ndmsg{})
	req.AddData(nl.NewRtAttr(unix.NDA_IFINDEX, nl.Uint32Attr(uint32(index))))
	msgs, _ := req.Execute(unix.NETLINK_ROUTE, unix.RTM_NEWNEIGH) // of an interrupted dump the part will do
	for _, m := range msgs {
		if e, err := netlink.NeighDeserialize(m); err == nil && len(e.HardwareAddr) == 6 {
			entries = append(entries, *e)
		}
	}
	return entries
}

// static reports whether an operator or a routing daemon made an entry. saru leaves it alone.
func static(e netlink.Neigh) bool {
	return e.State&(netlink.NUD_PERMANENT|netlink.NUD_NOARP) != 0 || e.Flags&netlink.NTF_EXT_LEARNED != 0 || e.FlagsExt != 0
}

// lastHeard returns the neighbours that answered most recently.
func lastHeard(index int) (addrs []netip.Addr) {
	all := slices.DeleteFunc(neighbourTable(index), static)
	slices.SortFunc(all, func(a, b netlink.Neigh) int { return cmp.Compare(a.Confirmed, b.Confirmed) })
	for _, e := range all[:min(len(all), maxReferences)] {
		addrs = append(addrs, addrOfIP(e.IP))
	}
	return addrs
}

// askNeighbours has the kernel confirm some neighbours. It returns the MACs of those that
// answered or are static, and whether any answered. An entry in the state PROBE stays in use,
// and an answer makes it REACHABLE (RFC 4861 section 7.3.3).
func askNeighbours(ctx context.Context, index int, whom []netip.Addr) (macs map[netip.Addr][6]byte, answered bool) {
	if len(whom) == 0 {
		return nil, false
	}
	table := neighbourTable(index)
	for _, a := range whom {
		e := netlink.Neigh{LinkIndex: index, IP: a.AsSlice(), Flags: netlink.NTF_USE}
		if i := slices.IndexFunc(table, func(e netlink.Neigh) bool { return addrOfIP(e.IP) == a }); i >= 0 {
			if static(table[i]) {
				continue
			}
			// Without a MAC, since a newer one may have come meanwhile.
			e.State, e.Flags = netlink.NUD_PROBE, table[i].Flags&netlink.NTF_ROUTER
		}
		_ = netlink.NeighSet(&e) // then the kernel's own opinion of it counts
	}
	task.Pause(ctx, neighboursWithin)
	macs = map[netip.Addr][6]byte{}
	for _, e := range neighbourTable(index) {
		if a := addrOfIP(e.IP); slices.Contains(whom, a) && (static(e) || e.State == netlink.NUD_REACHABLE) {
			macs[a], answered = [6]byte(e.HardwareAddr), answered || !static(e)
		}
	}
	return macs, answered
}
