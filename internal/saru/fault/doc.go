// Package fault holds the table of a director's faults for one share, and derives the
// director's fitness from it. It has no sockets, no clock and no goroutines.
//
//	detector ──Engine.SetFault──► Table ──Table.Fitness──► membership.Core
//	                                └────────────────────► status, events, the verdict of all directors
//
// What must hold:
//
//   - Every detector reports through the one setter. Nothing else makes a director degraded.
//   - Table.Fitness is a pure function of the table.
//   - The table has at most one fault for each source and subject. Subjects come from the
//     configuration, never from the network, so the table is bounded.
//
// # Adding a reason to give a share away
//
// Add a [Source], and report the fault from the code that detects it:
//
//	engine.SetFault(ctx, fault.Fault{Source: fault.SourceDisk, Effect: fault.EffectDegrade, Message: message})
//
// The same call with an empty message clears the fault. Each fault becomes a problem in the
// verdict of all directors (package verdict), under its source's name in names.go. So keep its
// texts free of ages and counters: each change makes the others fetch this director's report.
//
// # Delays
//
// The table applies the one hysteresis between a fault and the share: see [DegradeKind]. Three
// kinds of delay are elsewhere:
//
//   - A detector decides how much evidence makes a fault, such as two missing ARP replies
//     or a tracker's fall. That depends on what it measures.
//   - The circuit breakers of package probe time the trials of a director that fails probes.
//     A director without buckets cannot be probed, so only a trial can show that the fault
//     is over. The breaker reports each of its states as a fault, which counts at once.
//   - membership.Core has a hysteresis for the eligibility of all directors. It also covers
//     what only the cluster can know, such as who reaches the most ping nodes. The engine
//     sets it to one heartbeat interval, so that it adds almost nothing.
//
// The operator's weight, a drain and a freeze are orders, not faults. Address conflicts and
// rejected peers are faults of other hosts, and the status has separate lists of them.
package fault
