// Package claimfilter keeps the kernel from making VIP claims: ARP and neighbour messages
// which say that this host has a virtual address. Only saru may make those, after it has
// checked its lease. It sends them through packet sockets, which pass no netfilter hook.
//
// The filter is a table of family arp and one of family ip6, both on the output hook of all
// interfaces. It needs no process, so it also holds for a saru that hangs or was killed.
//
//	the kernel sends                         the filter
//	an ARP reply from a VIP                  drops it
//	an advertisement for a VIP               drops it
//	an ARP request from a VIP                replaces the sender with an own address of the
//	                                         interface, or else with 0.0.0.0 (RFC 5227)
//	a solicitation from a VIP                replaces the source with an own address of the
//	                                         interface, or else with StandInSource
//
// The caller may let the kernel claim some VIPs on those interfaces that have them. During a
// migration they are VRRP's, which serves the clients while the directors wait.
//
// The kernel takes a request's sender from the packet that waits for the answer (arp_solicit
// in net/ipv4/arp.c, ndisc_solicit in net/ipv6/ndisc.c). Dropping such requests would keep
// the director from answering its clients.
//
// table.go writes and checks a table, rules.go has its rules, senders.go chooses the own
// addresses, and exemptions.go finds VRRP's.
package claimfilter
