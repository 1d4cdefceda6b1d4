// Package fitness groups the parts that observe whether this director can serve clients. They report
// faults, and package fault decides what follows from each.
//
//	addrloss    finds a lost own address or default route
//	handshake   samples the clients' handshakes, and tells whether they are answered
//	lanwatch    finds faults of the LAN, tries whether it floods, and pings the ping nodes
//	prober      probes the directors as a client would
//	proberules  when to probe, and what the results mean; no I/O
//
// The operator's own checks are in programs/track. An empty IPVS is found by host/services, and a
// missing syncd or checkd by host/daemons.
package fitness
