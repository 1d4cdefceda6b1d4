// Package advertise tells the routing daemon how fit this director is, in mode routed.
//
// saru speaks no routing protocol. It puts the virtual addresses on two dummy interfaces, and
// BIRD or FRR exports what it finds there:
//
//	local facts ──Decide──► Decision ──Interfaces.Apply──► saru-fit   preferred, with a lifetime
//	                                                       saru-last  last resort, permanent
//	                                                       saru-local, saru-idle and lo: never exported
//
// What must hold:
//
//   - The decision depends on facts of this director alone: never on buckets, the lease, a
//     quorum or another director. The exception is a syncd that hears no peer, since only
//     the others show whether it lacks any connections.
//   - An address on saru-fit always has a lifetime, so it outlives nobody by more than that.
//   - A fact that is not known yet changes nothing in the kernel, so a restart changes no route.
//   - An address stays local after its route is withdrawn, because packets are still on their way.
//
// # Files
//
//	state.go       the state as a function of the facts; no I/O
//	cutoff.go      when a syncd that hears no peer is at fault; no I/O
//	traffic.go     packets and clients over time, and what their absence means; no I/O
//	session.go     which sessions the routing daemon has; no I/O
//	rpfilter.go    finds a reverse path filter that drops the clients' packets
//	interfaces.go  the interfaces, and each share's addresses on them
//	local.go       what keeps the addresses local
//	idle.go        what lets a server listen at an address that is not announced
//	order.go       the order of changes that FRR 8.4 needs
//	hostroutes.go  what FRR 10 needs for host addresses
//	strays.go      finds a virtual address on another interface
//	netlink.go     the requests for links, addresses and local routes
package advertise
