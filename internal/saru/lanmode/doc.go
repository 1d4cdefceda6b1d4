// Package lanmode implements the modes in which directors take their clients from a LAN. Mode has what
// they have in common. They differ in their delivery, which brings a frame to the director that serves
// it: see flood.go, forward.go, single.go and spread.go.
//
// A virtual address is local only while a filter guards it, so the filter opens first and closes last.
//
//	mode.go        opens, runs and closes the parts
//	vips.go        answers ARP for the virtual addresses, and has them announced
//	neighbours.go  tells package arp which hosts to ask
//	underlay.go    adapts to bridges, bonds and offloads
//	localconns.go  counts the local connections in each bucket, which a move must not end
//	resets.go      chooses the hook at which resets are held back
//	repair.go      lists the kernel state that saru repairs
//	leftovers.go   removes the kernel state of a crashed run
//	explain.go     answers 'saru explain' and the query for the buckets
//
// These packages belong to it:
//
//	filter  opens the packet filter that share.backend selects
//	nat     keeps the sysctls that the translation of clients' addresses needs
//	spread  has the rules of mode spread, which has no filter
package lanmode
