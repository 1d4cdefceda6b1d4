// Package clientpath tests a real server the way clients reach it under direct routing
// and tunnels: with packets that are addressed to the virtual address.
//
//	checkd ── frame to the server's MAC, or tunnel packet ──▶ real server
//	packet socket ◀── answer from the virtual address ────────────┘
//
// An ordinary socket cannot do that. The director has the virtual address too, so its
// packets would stay in the machine or meet IPVS, and the kernel may drop an IPv4 answer for
// its local source address. This package therefore builds the packets that IPVS would
// send, and reads the answers before the IP layer and its firewall see them.
//
// What must hold:
//
//   - A check changes no sysctl, route, rule or IPVS table, and nothing outlives the process.
//     Like any connection, it makes the kernel resolve the next hop.
//
//   - Only the server under test can pass a check. A server that routes the packets back to a
//     director gets no other server's answer, because their hop limit ends there. On a LAN the
//     director's own answer does not count either, because it has another MAC.
//
//   - The server's program gets no request that it cannot answer, unless the operator asks for it.
//
//   - No handshake is completed, and a reset follows each SYN.
//
//   - Queries by ARP and neighbour discovery go to the server's MAC alone, and only answers
//     from that MAC count. They give no other host a reason to change its neighbour cache.
//
//   - The number of ARP frames in a second does not grow with the number of servers or services.
//
//   - Sockets for IP are open only during a batch of checks, so clients' packets do not pay for them in between.
//
//     run.go        one run of a check: which packets it sends, and when
//     fullnat.go    the test of a server under full NAT
//     evidence.go   what the answers show, and the fault that follows
//     fault.go      the faults and their remedies
//     prober.go     the sockets and ports that checks share
//     pool.go       how long shared sockets stay open
//     arp.go        the limit on ARP queries
//     route.go      the route and the next hop's MAC
//     netlink.go    asking the kernel for them
//     routecache.go the routes that have just worked
//     addresses.go  the choice of a source address
//     socket.go     the packet socket and its filter
//     packet.go     building packets
//     answer.go     parsing answers
package clientpath
