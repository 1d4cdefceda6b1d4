// Package multicast opens UDP sockets for a group of nodes on one link, over
// IPv4 or IPv6, that are read and written in batches.
//
// What must hold: a socket receives only datagrams for its own address or its own
// group, on its own interface. Its multicast leaves by that interface, and stays on
// the link.
package sock
