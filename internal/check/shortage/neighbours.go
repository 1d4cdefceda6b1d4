package shortage

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"math/bits"
	"net/netip"
	"time"

	"github.com/vishvananda/netlink"
	rawnl "github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"saru/internal/kernel/nl"
	"saru/internal/kernel/sock"
)

// A neighbourTable describes the table of one family, which all network namespaces share.
type neighbourTable struct {
	// maxEntries is the sysctl gc_thresh3.
	entryCount, maxEntries int
	// overflowCount is the kernel's counter table_fulls.
	overflowCount int
}

// These are from Linux's include/uapi/linux/neighbour.h.
const (
	neighTableMsgHeaderSize = 4

	neighTableAttrThresh3 = 4
	neighTableAttrConfig  = 5
	neighTableAttrStats   = 7

	ndtConfigEntriesOffset   = 4  // in struct ndt_config
	ndtStatsTableFullsOffset = 80 // in struct ndt_stats
)

func addressFamily(ipv6 bool) uint8 {
	if ipv6 {
		return unix.AF_INET6
	}
	return unix.AF_INET
}

// readNeighbourTable reads the size and the counters of a family's table. It uses netlink,
// because only the first network namespace has the files in /proc.
func readNeighbourTable(ipv6 bool) (t neighbourTable, _ error) {
	request := rawnl.NewNetlinkRequest(unix.RTM_GETNEIGHTBL, unix.NLM_F_DUMP)
	request.AddRawData([]byte{addressFamily(ipv6), 0, 0, 0})
	messages, err := request.Execute(unix.NETLINK_ROUTE, unix.RTM_NEWNEIGHTBL)
	// Only the first message describes the table. The others are about single interfaces.
	if len(messages) == 0 || len(messages[0]) < neighTableMsgHeaderSize {
		return t, errors.Join(errors.New("the kernel lists no neighbour table"), err)
	}
	attributes, err := rawnl.ParseRouteAttr(messages[0][neighTableMsgHeaderSize:])
	for _, a := range attributes {
		switch v := a.Value; {
		case a.Attr.Type == neighTableAttrThresh3 && len(v) >= 4:
			t.maxEntries = int(binary.NativeEndian.Uint32(v))
		case a.Attr.Type == neighTableAttrConfig && len(v) >= ndtConfigEntriesOffset+4:
			t.entryCount = int(binary.NativeEndian.Uint32(v[ndtConfigEntriesOffset:]))
		case a.Attr.Type == neighTableAttrStats && len(v) >= ndtStatsTableFullsOffset+8:
			t.overflowCount = int(binary.NativeEndian.Uint64(v[ndtStatsTableFullsOffset:]))
		}
	}
	return t, err
}

// isNearLimit reports whether so many entries leave less than a quarter of the table to
// clients, routers and other directors.
func (t neighbourTable) isNearLimit(entries int) bool {
	return t.maxEntries > 0 && entries > t.maxEntries-t.maxEntries/4
}

func (m *Monitor) neighbourTableOverflowedSince(ipv6 bool, t time.Time) bool {
	overflows := &m.neighbourOverflows4
	if ipv6 {
		overflows = &m.neighbourOverflows6
	}
	return overflows.grewSince(t, func() (int, bool) {
		table, _ := readNeighbourTable(ipv6)
		return table.overflowCount, table.isNearLimit(table.entryCount)
	})
}

// A Flow has the fields that decide the route of a check's packets. Only Target is required.
type Flow struct {
	Target, Source netip.Addr
	Interface      string
	Mark           uint32
}

// FindNeighbourTableShortage returns NeighbourTableIPv4 or NeighbourTableIPv6 if a full neighbour table can explain
// why the flow's packets since start did not leave, and otherwise "". The table must have
// overflowed, and the next hop must not have had an entry all the time. A next hop with an
// entry was sent the packets, or was asked for its address and did not answer.
func (m *Monitor) FindNeighbourTableShortage(f Flow, start time.Time) string {
	if !m.neighbourTableOverflowedSince(false, start) && !m.neighbourTableOverflowedSince(true, start) {
		return ""
	}
	link, hop, err := findNextHop(f)
	if err != nil || !m.neighbourTableOverflowedSince(hop.Is6(), start) {
		return ""
	}
	entry, err := nl.FindNeighbour(link, hop)
	// Loopback and point-to-point links have one entry for all addresses.
	if errors.Is(err, unix.ENOENT) && hop.Is4() {
		entry, err = nl.FindNeighbour(link, netip.IPv4Unspecified())
	}
	switch {
	case err != nil && !errors.Is(err, unix.ENOENT):
		return ""
	case hop.Is4() && (err != nil || !hasExistedFor(entry, time.Since(start))):
		return NeighbourTableIPv4
	case hop.Is6() && (err != nil || !hasExistedFor(entry, time.Since(start)) || !couldSendNeighbourSolicitation(entry, hop)):
		return NeighbourTableIPv6
	}
	return ""
}

// couldSendNeighbourSolicitation reports whether an IPv6 neighbour has answered, or could be asked for its
// address. Unlike an ARP request, the solicitation needs an entry of its own, for the
// multicast group (RFC 4291, section 2.7.1; ndisc_send_skb in Linux's net/ipv6/ndisc.c).
func couldSendNeighbourSolicitation(entry *netlink.Neigh, addr netip.Addr) bool {
	if entry.State&(unix.NUD_INCOMPLETE|unix.NUD_FAILED) == 0 {
		return true
	}
	_, err := nl.FindNeighbour(entry.LinkIndex, sock.SolicitedNodeGroup(addr))
	return err == nil
}

// hasExistedFor reports whether an entry has existed for about d, or has failed. A younger
// entry may have been made for a repeated SYN, too late for the answer. The kernel only keeps
// the time of the last change of state, which the first packet of a check can cause.
func hasExistedFor(entry *netlink.Neigh, d time.Duration) bool {
	const tick = 10 * time.Millisecond // USER_HZ
	return entry.State&unix.NUD_FAILED != 0 || time.Duration(entry.Updated+1)*tick >= d-d/4
}

func findNextHop(f Flow) (link int, hop netip.Addr, _ error) {
	options := netlink.RouteGetOptions{Oif: f.Interface, SrcAddr: f.Source.AsSlice(), Mark: f.Mark}
	if f.Target.Zone() != "" {
		options.Oif = f.Target.Zone()
	}
	route, err := nl.FindRoute(f.Target, &options)
	return route.LinkIndex, cmp.Or(route.Gateway, f.Target.WithZone("")), err
}

// neighbourRemedy says how to enlarge a neighbour table. It also raises gc_thresh2, above
// which the kernel discards entries every five seconds.
func neighbourRemedy(ipv6 bool, entries int) string {
	prefix, limit := "net.ipv4.neigh.default.", 4<<bits.Len(uint(max(entries, 1)-1))
	if ipv6 {
		prefix = "net.ipv6.neigh.default."
	}
	return fmt.Sprintf("set the sysctls %sgc_thresh3=%d and %[1]sgc_thresh2=%[3]d", prefix, limit, limit/2)
}

// NeighbourTableWarnings returns a warning for each family in which the servers on this machine's
// links come near the limit of the neighbour table. The addresses must be distinct.
func NeighbourTableWarnings(servers []netip.Addr) (warnings []string) {
	for _, ipv6 := range []bool{false, true} {
		table, _ := readNeighbourTable(ipv6)
		if !table.isNearLimit(len(servers)) {
			continue
		}
		if n := countOnLinkServers(servers, ipv6); table.isNearLimit(n) {
			warnings = append(warnings, fmt.Sprintf("%d real servers are on this director's links, and its neighbour table holds %d entries; "+
				"neither checks nor clients reach a server without an entry; %s", n, table.maxEntries, neighbourRemedy(ipv6, n)))
		}
	}
	return warnings
}

// countOnLinkServers counts the servers whose longest route in the main table has no gateway. It
// leaves out those with a permanent entry, to which the limit does not apply.
func countOnLinkServers(servers []netip.Addr, ipv6 bool) (n int) {
	routes, _ := netlink.RouteList(nil, int(addressFamily(ipv6)))
	direct := map[netip.Prefix]bool{}
	for _, r := range routes {
		prefix := nl.PrefixOf(r.Dst)
		// The route with the lowest metric is listed first.
		if _, known := direct[prefix]; !known {
			direct[prefix] = !nl.GatewayOf(&r).IsValid() && len(r.MultiPath) == 0 && r.Type == unix.RTN_UNICAST
		}
	}
	neighbours, _ := netlink.NeighList(0, int(addressFamily(ipv6)))
	for _, entry := range neighbours {
		if addr := nl.AddrOf(entry.IP); entry.State&unix.NUD_PERMANENT != 0 || entry.Flags&unix.NTF_EXT_LEARNED != 0 {
			direct[netip.PrefixFrom(addr, addr.BitLen())] = false
		}
	}
	var lengths [129]bool
	for prefix := range direct {
		lengths[max(prefix.Bits(), 0)] = true
	}
	for _, addr := range servers {
		for length := addr.BitLen(); length >= 0 && addr.Is6() == ipv6 && !addr.IsLoopback(); length-- {
			if !lengths[length] {
				continue
			}
			prefix, _ := addr.Prefix(length)
			if is, known := direct[prefix]; known {
				if is {
					n++
				}
				break
			}
		}
	}
	return n
}
