// Package daemons holds saru's clients of the syncd and the checkd on the same director.
//
// What must hold:
//
//   - The engine never waits for syncd: requests are queued, and answers are callbacks.
//   - saru works without syncd. A missing syncd delays the start by timing.delay at most.
//   - A daemon that is expected and does not answer is a fault. One that restarts is none.
//   - A stale table in IPVS degrades the director, unless moving the share would lose
//     connections.
//   - A director that lacks the others' connections is degraded only while it has no buckets. One
//     with buckets keeps them, since nobody else has its connections.
//   - A real server that fails for all directors degrades none.
//   - A fact that all directors know has the same words on each.
//
// # Files
//
//	presence.go   decides whether a daemon is expected, and whether it is gone
//	reporter.go   delays findings, and sets and clears their faults
//	syncd.go      polls syncd, and holds a starting director back; syncd_faults.go words its faults
//	checkd.go     polls checkd; checkd_faults.go words its faults
//	barrier.go    waits for a peer's connections before a bucket moves
//	witnesses.go  tells both daemons which nodes are witnesses
package daemons
