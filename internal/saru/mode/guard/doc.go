// Package guard keeps a director in the modes routed and spread from ending a connection that it
// does not know yet.
//
// A router may hand a packet to this director before syncd has brought the connection's entry.
// IPVS passes such a packet to the host, which would reset the connection. The guard is an
// nftables table on the output hook that drops the host's answer, until Delay has passed since
// the first one. The client retransmits meanwhile, and by then IPVS has the entry. A connection
// that nobody knows still gets its reset, only later.
//
//	the host sends, for a virtual address                      the guard
//	a TCP reset without ACK: it has no such connection         holds it
//	an SCTP ABORT with the T bit: it has no such association   holds it
//	ICMP that says it has no SCTP, unless for an INIT          holds it
//	"port unreachable" for a service that worked just now      holds it
//	a TCP reset with ACK: a refused SYN, or a server's abort   passes it
//	any of these to the loopback                               passes it
//	"port unreachable" for any other address and port          passes it
//
// IPVS schedules an unknown UDP datagram like a first one, so it is refused only while this
// director lacks the service or its real servers, as after a flush. The others may still serve
// the flow. A real server's reset never meets the guard: it does not come through the director,
// or it is forwarded, past the output hook.
//
// Every packet that IPVS forwards passes the output hook. So where that protects as well, the table
// is at the input hook behind IPVS instead, and drops the TCP segments that the host would reset.
//
// What must hold:
//
//   - The table needs no process, so it also holds for a saru that hangs or was killed.
//   - Its sets are bounded. An answer that finds no room in them is dropped, so that a flood
//     of stray packets cannot make the director reset living connections.
//   - A packet that IPVS forwards is at most compared with a few constants.
//
// rules.go has the layout for the output hook, udp.go its part for UDP, and input.go the layout for the
// input hook. guard.go writes and checks the table, and counts.go reads its counters.
package guard
