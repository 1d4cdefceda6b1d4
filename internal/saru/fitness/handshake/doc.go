// Package handshake tells whether a director's clients are served. A client whose SYN was accepted
// sends an ACK, and one that was refused or got nothing does not. Both segments pass the director in
// every mode, even if the answer does not. A client that keeps its connection is served for as long as
// it acknowledges new data.
//
//	a socket filter notes SYNs, and what follows   program.go  assembleProgram
//	  on a busy machine only at times              glance.go   Sampler.endGlance
//	each second a share collects its samples       sampler.go  Sampler.Collect
//	                                               sample.go   parseSlot; no I/O
//	it keeps those of its own buckets              buckets.go  OwnBuckets; no I/O
//	and sorts them by service                      ledger.go   Ledger.AddRound; no I/O
//	  │ which gives each service's Facts           service.go  serviceRecord.endRound
//	  ├─► failing clients are a fault              ledger.go   Findings.Fault
//	  └─► served clients outrank failed probes     answers.go  ProbeCheck; no I/O
//
// The Watcher in watch.go runs these steps for one share.
//
// What must hold:
//
//   - One served client ends all failures of its service, so a full or slow server does not fail.
//   - Anybody can send SYNs. So only clients that were served before raise an alarm, and without
//     failed probes no client moves.
//   - A handshake that its sender resets shows nothing. Probes, scanners and half-open health checks do that.
//   - No packet is queued or changed, and neither memory nor the daemon's work grows with the traffic.
package handshake
