// Package ownports closes the director's own ports at the virtual addresses, for share.accept = false.
//
// Its table is at the input hook behind IPVS. So it never sees what IPVS or the kernel forwards, and it
// works in all modes and with all backends.
//
//	another host's packet that is left for this host      the table
//	belongs to a service, whose server may be local       passes it
//	is TCP, and opens no connection                       passes it: an answer, or it gets a reset
//	is UDP, and answers what this host has sent           passes it
//	is an ICMP error, an echo reply or about neighbours   passes it
//	is anything else                                      drops it
//
// keeper.go follows the addresses and services, and rules.go has the table.
package ownports
