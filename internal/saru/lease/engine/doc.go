// Package engine runs the protocol of package membership over real sockets, and
// writes its decisions to the kernel's filter.
//
// What must hold:
//
//   - One goroutine at a time drives the protocol. It never waits for netlink,
//     gossip or another process.
//   - The share is closed and read back before it is announced as closed.
//   - A heartbeat allocates no memory, except in the cipher.
//
// # A heartbeat and its lease
//
// The kernel accepts clients' packets only under a lease, and only a granted
// heartbeat renews the lease. membership.Core does no I/O: it queues actions, and
// Engine.performActions executes them. docs/internals/protocol.md defines the rules in parentheses.
//
//	a tick is due                           poller.go                wait
//	  │
//	drain the sockets, then tick (H2)       turn.go                  takeTurn
//	  │                                     membership/core.go       Tick
//	claim buckets in heartbeat n            membership/heartbeat.go  sendHeartbeat
//	  │
//	vote for these claims                   membership/heartbeat.go  voteOnOwnClaims
//	  │
//	arm n: its lease counts from now        turn.go                  performActions
//	  │                                     nft/lease.go             Arm
//	on one path, or on all? (H12)           membership/paths.go      choosePaths
//	  │
//	seal it and send it                     send.go                  send
//	  │                                     transport/path.go        Send
//	══╪══ to every peer
//	  │
//	open and decode it                      receive.go               receive
//	  │                                     membership/receive.go    Receive
//	seen before?               yes: stop    membership/receive.go    handleHeartbeat
//	  │
//	grant or refuse each claim (V1)         membership/voter.go      answerHeartbeat
//	  │
//	send the ack                            turn.go                  performActions
//	  │                                     send.go                  send, sendToNode
//	══╪══ back to the sender
//	  │                                     receive.go               receive
//	  │                                     membership/receive.go    Receive
//	record the vote                         membership/heartbeat.go  handleAck
//	  │
//	all open buckets granted? (H3)          membership/holder.go     renewLease
//	  │
//	renew the lease, if n is still armed    turn.go                  performActions
//	  │                                     nft/lease.go             Confirm
//	clients' packets pass                   nft/admit.go             matchLeaseLive
//
// Without a renewal the lease expires in the kernel, even if the daemon hangs or
// is dead. Opening or closing a bucket needs an nftables transaction, which may
// block. So it runs on another goroutine: Engine.requestBucketChange, bucketApplier.applyChange,
// Filter.Apply, and back to membership.Core.Applied. filter.go defines what the engine
// needs of a backend, and the picture shows the default backend.
//
// # Calls from other goroutines
//
// A turn is one pass of the engine's loop over queued calls, sockets and timers. Exported
// methods queue a call for the next turn. Those that take a context fail only when it ends,
// except CloseForPlanChange and Drain.
//
//	calls.go    the queue, and the inputs from gossip, ping and the LAN
//	faults.go   this director's faults and their effects; selfcheck.go detects some
//	drain.go    'saru drain'
//	keep.go     keeps local connections after a move; keep_resets.go leaves those of others alone
//	single.go   'saru move', and who answers ARP
//	plan.go     changes the share's plan, with the share open or closed
//	repair.go   replaces a filter that another program changed
//	queries.go  the state, for other parts; status.go                has it for the operator
//
// revoke.go and restore.go deal with machines that were paused, or restored from a snapshot.
// Backup threads (backup.go) take the turns while the kernel blocks the engine's own.
package engine
