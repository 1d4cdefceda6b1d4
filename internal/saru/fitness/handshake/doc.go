// Package handshake tells whether a director's clients are answered, whatever the cause if they are
// not. A client whose SYN was accepted sends an ACK, and one that was refused or got nothing does not.
// Both segments pass the director in every mode, even if the answer does not. A client that keeps its
// connection is served for as long as it acknowledges new data.
//
//	a socket filter notes SYNs, and what follows   program.go  assembleProgram
//	  on a busy machine only at times              glance.go   and pacer.go, which has no I/O
//	each second a share collects its samples       sampler.go  Sampler.Collect
//	                                               sample.go   parseSlot; no I/O
//	it keeps those of its own buckets              buckets.go  OwnBuckets; no I/O
//	and judges each service                        ledger.go   Ledger.AddRound; no I/O
//	  │                                            service.go  serviceRecord.endRound
//	  │ by whom it has served before               clients.go  clientSet.has
//	  ├─► failing services are a fault             ledger.go   Findings.Fault
//	  └─► answers outrank failed probes            answers.go  ProbeCheck; no I/O
//
// The Watcher in watch.go runs these steps for one share.
//
// constants.go has the times and counts by which services are judged. maxAge in sample.go says when
// one handshake has failed.
//
// What must hold:
//
//   - Anybody can send SYNs. So unanswered ones only warn: without failed probes they move no client, and
//     make the verdict "not served" only at a named port of the last director.
//   - A handshake that its sender resets shows nothing. Probes, scanners and half-open health checks do that.
//   - An answer from before an outage excuses failed probes for no longer than these need to find it, or
//     than a rare client needs to come again.
//   - No packet is queued or changed, and neither memory nor the daemon's work grows with the traffic.
package handshake
