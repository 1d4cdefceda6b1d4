// Package fastpath forwards established flows without IPVS. It reads no kernel structure and
// chooses no server. It watches what the kernel did with one packet of a flow, and does the same to
// the following ones for 0.9 s. Then one packet passes IPVS again, which keeps its timers running.
//
//	card ─► XDP or tc ── miss ──► firewall ─► IPVS ─► saru_learn ─► card
//	            └─────── hit ─────────────────────────────────────► card
//
// On a LAN the programs of partition/bpf take the first place, and ask the cache only for the packets
// that they admit under the lease. In mode routed this package attaches programs there too.
//
// What must hold:
//
//   - A forwarded frame equals the one that IPVS would have sent. A packet for which that is not
//     certain goes to IPVS: fragments, IP options, merged packets, and a packet that is longer than
//     the learned one, has another TTL, DSCP or DF, or comes by another interface.
//   - IPVS sees each packet that changes a connection's state. After a FIN it sees all, unless
//     another flow has taken the slot meanwhile. A FIN, RST or SYN that packet.h does not read, such as
//     one with IP options, reaches IPVS too. But it does not end the entry, and the flow is learned
//     again for as long as IPVS forwards its packets.
//   - In tc a packet does not overtake one that has missed, as long as one processor handles both.
//     In XDP it may: the other can still wait to be merged, or in a qdisc.
//   - Only direct routing and IPIP within one family are learned, and only for a Target. A packet
//     that a firewall has dropped or rewritten teaches nothing.
//   - No entry outlives its lifetime or a call of Forget, whatever happens to the process.
//   - Close leaves the interfaces as Open found them.
//
// # Where things are
//
//	packet.h        the parser
//	cache.h         the entries and their states
//	forward.h       writes the headers; partition/bpf includes it too
//	fastpath.bpf.c  learns at the egress; the programs of mode routed
//	path.go         Open, Forget, Stats, Close
//	targets.go      which flows may be learned
//	neighbours.go   calls Forget when a neighbour has another MAC
//	attach.go       keeps the programs on the interfaces
//	interfaces.go   which interfaces can have them; no I/O
package fastpath
