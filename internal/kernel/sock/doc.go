// Package sock opens and configures the sockets that package net cannot.
//
//	multicast.go  UDP sockets for a group on one link, read and written in batches
//	batch.go      sending to many addresses and receiving, with few system calls
//	packet.go     filters and byte order for AF_PACKET sockets (packet(7))
package sock
