// Package nl holds the netlink code that the daemons share.
//
//	codec.go       messages and attributes, encoded and decoded without allocation
//	conn.go        route netlink queries about one interface
//	listing.go     dumps that the kernel interrupts
//	route.go       the route to one address, and the library's addresses as those of netip
//	neighbours.go  the neighbour table
//	vrf.go         whether a VRF hides the addresses on lo
//	marks.go       addresses that are marked with a protocol number
//	clsact.go      BPF programs on an interface's ingress
//	xdp.go         why an interface refuses an XDP program
//
// The codec is for the paths that handle a message for each packet, connection or
// real server. The encoder and decoder of github.com/mdlayher/netlink allocate for each
// attribute, so only rare requests use them.
package nl
