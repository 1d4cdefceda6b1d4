// Package arp asks the hosts on a LAN for their MACs, and announces the virtual addresses there, by ARP
// and neighbour discovery. Every host answers those, whatever its firewall does with a ping.
//
// Each interface has one agent for all shares, with the hosts, their last answers, and a budget of
// frames. A share reaches the agent through a Port, which has sockets of its own.
//
// What must hold:
//
//   - No entry of the kernel's neighbour table is written. The kernel only sees the replies.
//   - No director's answer counts, because a director's death must not look like a broken link.
//   - A mere neighbour's answer does not count for the link check where a router or a client is known,
//     except with Config.TrustsNeighbours.
//   - The budget refuses no link check, since that would look like a lost one. The shares send
//     theirs together, and all other frames give way to them. Only a LAN that has been silent
//     for seconds is asked less often.
//   - The engine's calls take no lock and never block. With IPv4 they do not allocate.
//
// Replies are not authenticated. A forged one makes a director trust its link, as it does on a LAN
// without any host.
//
// # Files
//
//	agent.go      the hosts and their answers; no I/O
//	budget.go     when a frame may be sent; no I/O
//	port.go       the sockets
//	listing.go    the task that finds the hosts, and names one to the peers
//	linkcheck.go  the engine's calls (rule H10 of docs/internals/protocol.md)
//	questions.go  the questions of the prober and of package lanwatch
//	announce.go   the announcements
//
// membership/link.go decides how often the link is checked, and what the answers mean.
package arp
