// Package mode says what the daemon asks of a mode, and what a mode may use in return: a Config and the
// Parts, and nothing else of the running share.
//
// Base serves a node without a share, and Election a share without an address. The modes that take
// clients are in the packages lanmode and routedmode. Both use these packages:
//
//	drain     decides when a director that leaves gets no more packets
//	fastpath  forwards established flows in BPF, past IPVS
//	guard     holds back resets of connections whose entries may be under way, where there is no filter
//	meter     counts the clients' packets there
//
// A new mode needs a constant and its properties in settings/mode.go. On a LAN it is then a delivery of
// package lanmode. Any other embeds Base, and gets a case in newMode of package saru.
package mode
