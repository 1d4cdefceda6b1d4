// Package local holds saru's clients of the syncd and the checkd on the same director.
//
// What must hold:
//
//   - The engine never waits for syncd: requests are queued, and answers are callbacks.
//   - saru works without syncd. A missing syncd delays the start by timing.delay at most.
//   - Only a running checkd can degrade the director. A checkd that is absent, dead or
//     hanging changes nothing, and the fault that it last reported is cleared.
//
// # Files
//
//	gate.go     asks syncd whether this director has the cluster's connections
//	barrier.go  waits for a peer's connections before a bucket moves
//	checkd.go   asks checkd whether this director reaches the real servers
package local
