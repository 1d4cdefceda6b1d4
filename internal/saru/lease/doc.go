// Package lease groups the parts that run the protocol of package membership between the directors.
//
//	addrlist   compares this director's virtual addresses with those of the others
//	engine     drives membership.Core: heartbeats, the lease, the buckets in the filter, drains
//	foreign    finds listed directors with another key, and keeps this one out beside them
//	transport  the sockets of heartbeats: UDP, multicast and Ethernet frames
package lease
