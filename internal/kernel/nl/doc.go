// Package nl holds the netlink code that the daemons share.
//
//	codec.go      messages and attributes, encoded and decoded without allocation
//	conn.go       route netlink queries about one interface
//	listing.go    dumps that the kernel interrupts
//	chain.go      one nftables chain, read to see whether another program changed it
//	clsact.go     BPF programs on an interface's ingress
//
// The codec is for the paths that handle a message for each packet, connection or
// real server. The encoder and decoder of github.com/mdlayher/netlink allocate for each
// attribute, so only rare requests use them.
package nl
