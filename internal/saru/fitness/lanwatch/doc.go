// Package lanwatch observes a share's LAN. It detects the LAN's faults and explains them to
// the operator, and pings the ping nodes.
//
// What must hold:
//
//   - The faults of a Watcher move no share. An address conflict can only delay a start.
//   - A fault is logged when it begins, not at every check.
//   - Other hosts cannot make any list grow without bound.
//
// # Files
//
//	watcher.go    the switch does not flood frames for the shared MAC
//	arp.go        the master does not answer ARP requests or solicitations
//	storm.go      the switch limits flooded traffic
//	conflicts.go  another host answers for a VIP
//	gossip.go     a member's heartbeats arrive, and its gossip does not
//	subnets.go    another director is behind a router
//	split.go      the LAN is split between the directors; evidence.go weighs who is heard
//	ping.go       pings the nodes of cluster.ping
package lanwatch
