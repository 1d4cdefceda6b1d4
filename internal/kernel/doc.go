// Package kernel groups the code that talks to Linux for more than one package, apart from IPVS.
// Look here before you open a socket, send a netlink request or read /proc/sys.
//
//	capability   the rights that BPF programs need
//	claimfilter  keeps the kernel's ARP and neighbour discovery from claiming virtual addresses
//	conntrack    reads and writes the entries of connection tracking
//	fastpath     forwards established flows as IPVS did, without it
//	iproute      addresses, routes and rules in the words of ip(8)
//	memlimit     the memory of the machine or the cgroup
//	nftable      small nftables tables of ours, and the chains of other programs
//	nl           netlink: interfaces, routes, neighbours, and a codec that does not allocate
//	owncalls     lets a director's own programs call its virtual services
//	rawsys       system calls that leave the Go runtime's monitor asleep, and the kernel's clocks
//	revocation   the frame that ends a paused director's lease
//	sock         packet and multicast sockets, socket filters, and the Internet checksum
//	sockfilter   eBPF socket filters that observe the packets to a set of addresses
//	spawn        starts a program without waiting for its exec
//	sysctl       reads, writes and restores the settings in /proc/sys
//	tablesize    how large the connection table of IPVS can become
//	underlay     makes bridges and bonds deliver frames as a plain interface does
package kernel
