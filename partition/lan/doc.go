// Package lan makes a director receive the packets for the virtual addresses. All
// directors on the LAN share one MAC, which belongs to no interface.
//
// What must hold:
//
//   - no frame ever leaves with the shared MAC as its Ethernet source, so no
//     switch learns where it is and all switches flood it;
//   - the kernel never answers ARP or a neighbour solicitation for a virtual
//     address, and never asks from one; the LAN does, on the one director whose
//     Config.Answer returns true. An address that another program has put on an
//     interface is exempt there, unless Config.CallerMakesVIPsLocal is set;
//   - receiving is not accepting: such frames are PACKET_OTHERHOST until
//     partition/nft admits them, and the membership ends with the process;
//   - Close leaves addresses, sysctls and tables as Open found them. An address that
//     the operator had put on the loopback interface stays.
//
// With Config.Own there is no shared MAC. The LAN answers with the interface's own
// MAC, and package forward handles the frames.
//
// # IPv4
//
// The virtual addresses are /32 on lo, with a label that identifies them after a
// crash. The nftables tables saru_claims keep the kernel from claiming them, on all
// interfaces. While a firewall's reload has removed the tables, the addresses' scope host,
// arp_ignore=3 and arp_announce=2 (Documentation/networking/ip-sysctl.rst) do that on the
// LAN's own interface. Run restores the tables and the sysctls if they change.
//
// A kernel without the family arp gets arp_ignore=1 and arp_announce=2 for all
// interfaces instead, and cannot have Config.CallerMakesVIPsLocal.
//
// # IPv6
//
// The addresses are /128 on lo, without duplicate address detection, since all
// directors have them. The kernel answers solicitations only for addresses of the
// incoming interface (ndisc_recv_ns in net/ipv6/ndisc.c), so the LAN answers them.
// They go to a multicast group, which a snooping switch delivers only to members. A
// socket joins that group for as long as the process runs.
//
// # Networks
//
// A virtual network is a local route. The LAN answers for its addresses too, but a
// solicitation reaches only the group of its low 24 bits. So give the router a route
// to the network through a single virtual address.
//
// # Where things are
//
//	lan.go          Config, Open, Run, Close and Stats
//	answer.go       answers to ARP requests and solicitations; ratelimit.go limits them
//	announce.go     unsolicited announcements
//	claims.go       the filter for the kernel's claims; repeat.go asks again from a virtual address
//	probe.go        the search for other hosts that use an address
//	arp.go, ndp.go  the wire formats, the sockets and their filters
//	link.go         the interface's state and addresses
//	changes.go      the kernel changes that Close undoes; state.go has their file
//	local.go        addresses and routes on lo; sysctl.go has the sysctls
//	rpfilter.go     a strict reverse path filter beside a default route on another interface
//	calls.go        what the host's own calls of a virtual address need
//	repair.go       repairs of what other programs changed
//	memberships.go  repairs of the shared MAC's and the groups' memberships
package lan
