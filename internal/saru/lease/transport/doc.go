// Package transport has the sockets that heartbeats travel on.
//
// What must hold:
//
//   - Sending and receiving never block, and only the cipher allocates memory.
//   - Everything sent is sealed. The caller opens what it receives.
//   - One goroutine at a time sends and receives on a Path.
//
// A heartbeat takes up to three paths, and one in a steady cluster. Each path has its own
// sealer, and so its own seal.BootID.
//
//	udp    to the gossip port + 1 of every seed and known member
//	group  to that port of the cluster's multicast group
//	frame  Ethernet type 0x88B5 (IEEE Std 802, local experimental) on the share's
//	       interface: to the shared MAC, like clients' frames; in mode forward,
//	       to the broadcast address
package transport
