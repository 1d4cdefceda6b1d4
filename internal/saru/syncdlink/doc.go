// Package syncdlink is saru's client of the local syncd. The Gate asks whether this
// director has the cluster's connections. Barriers wait for them before a bucket moves.
//
// What must hold:
//
//   - The engine never waits for syncd: requests are queued, and answers are callbacks.
//   - saru works without syncd. A missing syncd delays the start by timing.delay at most.
package syncdlink
