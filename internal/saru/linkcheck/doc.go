// Package linkcheck asks a host on the clients' LAN for its MAC, so that a director can tell
// whether its own link works (rule H10 of docs/internals/protocol.md). Every host answers ARP or
// neighbour solicitations, whatever its firewall does with a ping. The default router is asked if it
// answers, and otherwise a client or another neighbour.
//
// What must hold:
//
//   - No director's answer counts, because a director's death must not look like a broken link.
//   - One host gets each request. Up to three more are asked once a second after a failure, which
//     keeps one share below the rate at which switches that inspect ARP disable a port. Several
//     shares can exceed that rate, since they save a request only when they ask at the same tick.
//   - Ask and ReadReply never block. With IPv4 they do not allocate.
//
// Replies are not authenticated. A forged one makes a director trust its link, as it does on a LAN
// without any such host.
//
// # Files
//
//	checker.go  the task that lists the hosts, and the engine's calls
//	choice.go   whom to ask
//	sockets.go  the requests and replies
//
// This package chooses whom to ask. membership/link.go decides how often, and what the answers mean.
package linkcheck
