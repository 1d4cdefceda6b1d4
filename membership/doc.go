// Package membership decides which director may admit the packets of which bucket. It is
// the protocol of claims and grants, without sockets, clocks or a kernel.
//
// Directors claim buckets in their heartbeats. A voter promises a bucket to one
// director at a time. A director opens a bucket only when its quorum has granted it.
// The kernel closes the bucket by itself when the lease ends. Package internal/claim holds these four
// rules with their state, and a Core only asks it. docs/internals/protocol.md has the
// rules that comments cite (H1, V3, ...), their reasons and their limits, and names each rule's function.
// docs/internals/glossary.md defines the terms, and section 2 of docs/internals/formats.md draws
// the messages.
//
// What must hold:
//
//   - No error or race in the choice of the master, in epochs or in assignments opens a
//     bucket twice. These only decide what the directors claim.
//   - Nothing is stored across a restart. A restarted voter grants no further bucket until its
//     earlier promises have ended.
//   - A Core claims every bucket that the kernel may have open.
//   - Any two directors that may admit packets have a division in common.
//   - A Core handles an input completely before the next. In steady state no input
//     allocates.
//
// # Use
//
// A [Core] takes inputs (Tick, Receive, Applied, ...) with the caller's monotonic
// time, and returns [Core.Actions]. The caller performs Arm, Send, Confirm and Enter at
// once and in order. Apply and Barrier may take any time; Applied and BarrierDone answer
// them. The caller drains all sockets before Tick and Wake. [Core.Events] is for
// logs, and may be ignored.
//
// Under quorum majority, change one voter at a time, on all nodes before the next.
// Majorities of two lists that differ in one voter still overlap.
//
// # A heartbeat and its lease
//
//	the holder claims buckets in heartbeat n  heartbeat.go  composeHeartbeat
//	it arms the lease for n, and sends n      heartbeat.go  sendHeartbeat
//	a voter receives n                        receive.go    Receive, handleHeartbeat
//	it promises the buckets, and acks n       voter.go      answerHeartbeat
//	the holder records the ack                heartbeat.go  handleAck
//	it finds that the quorum has granted n    quorum.go     countVotes
//	an Apply opens the gained buckets         holder.go     reconcileFilter
//	a Confirm of n renews the lease           holder.go     renewLease
//
// # Files
//
//	core.go, inputs.go, config.go   the Core, its inputs and its actions
//	timing.go                       the times that decide a failover
//	state.go, fitness.go            this node's states, with a diagram, and its fitness
//	lansplit.go                     which side of a split clients' LAN serves (H9)
//	heartbeat.go, quorum.go         claiming buckets, and counting the votes (rules H)
//	holder.go, conflict.go          opening and closing buckets, also after a split (H)
//	clock.go, probation.go          stalls and slow machines (H7, H8)
//	link.go, lateacks.go            directors with a bad link, and their peers (H10, H11)
//	uplink.go                       a switch that has lost its uplink (H10)
//	resign.go                       why such a director does not lead (M1)
//	forwarding.go                   directors to which the master cannot forward (M11)
//	paths.go                        one path for the messages of a steady cluster (H12)
//	adaptive.go, adaptive_lan.go    short leases for punctual machines (B)
//	receive.go, peer.go, proof.go   the other nodes, and the defence against replays
//	voter.go                        answering claims (V)
//	master.go, candidates.go        assignments (M)
//	stall.go                        the same buckets and role for a director that is soon back (M2)
//	recovery.go                     no move when a fault of all directors ends (M4)
//	single.go                       one director at a time (M7); failback.go delays its return
//	priority.go                     priorities, and the weights of trackers (M9)
//	trackers.go                     directors whose trackers fail (M8)
//	primary.go                      a share that follows a database's primary (M10)
//	cut.go, cut_majority.go         directors that do not hear each other (M5, M6)
//	handover.go                     planned moves, with a diagram (S)
//	localconns.go                   lingering for local connections (S7)
//	resources.go                    the claim on the resources
//	division.go, division_vote.go   changing the division without a gap, with a diagram (R)
//	wire.go, decode.go, sets.go     the messages; macs.go has the directors' MACs
//	snapshot.go                     the status
//	event.go, cause.go, overlap.go  events for the log
//
// The simulation that tests the protocol begins in sim_world_test.go. testdata/mutants.txt has the
// deliberate bugs that the simulation must catch.
//
// The short leases of lease = "auto" are frozen: they keep working and get bug fixes, but a new
// feature need not work with them.
package membership
