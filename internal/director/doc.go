// Package director is the saru daemon of one director. It runs the protocol of
// package membership over real sockets. The packages partition/nft and
// partition/lan enforce the protocol's decisions.
//
// What must hold:
//
//   - Bad input is refused before the kernel is touched.
//   - One goroutine at a time drives the protocol. It never waits for netlink,
//     gossip or another process.
//   - The share is closed and read back before it is announced as closed.
//   - A clean stop leaves nothing in the kernel, unless Options.Keep is set.
//
// # A heartbeat and its lease
//
// The kernel accepts clients' packets only under a lease, and only a granted
// heartbeat renews the lease. membership.Core does no I/O: it queues actions, and
// Engine.perform executes them. docs/protocol.md defines the rules in parentheses.
//
//	a tick is due                           waiter.go              wait
//	  │
//	drain the sockets, then tick (H2)       engine.go              turn
//	  │                                     membership/core.go     Tick
//	claim buckets in heartbeat n            membership/holder.go   heartbeat, compose
//	  │
//	vote for these claims                   membership/voter.go    promise
//	  │
//	arm n: its lease counts from now        engine.go              perform
//	  │                                     nft/filter.go          Arm
//	seal it, send it on every path          ways.go                send
//	  │                                     paths.go               send
//	══╪══ to every peer
//	  │
//	open and decode it                      engine.go              turn, receive
//	  │                                     membership/core.go     Receive
//	seen before?               yes: stop    membership/peer.go     heartbeatFrom
//	  │
//	grant or refuse each claim (V1)         membership/voter.go    vote, promise
//	  │
//	send the ack                            engine.go              perform
//	  │                                     ways.go                send, sendOne
//	══╪══ back to the sender
//	  │                                     engine.go              turn, receive
//	  │                                     membership/core.go     Receive
//	record the vote                         membership/holder.go   ackFrom
//	  │
//	all open buckets granted? (H3)          membership/holder.go   confirm
//	  │
//	renew the lease, if n is still armed    engine.go              perform
//	  │                                     nft/filter.go          Confirm
//	clients' packets pass                   nft/admit.go           leased
//
// Without a renewal the lease expires in the kernel, even if the daemon hangs or
// is dead. Opening or closing a bucket needs an nftables transaction, which may
// block. So it takes another goroutine: Engine.apply, applier.change,
// nft.Filter.Apply, and back to membership.Core.Applied.
//
// # Paths
//
// A heartbeat takes up to three paths (paths.go). Each path has its own sealer,
// and so its own seal.Boot.
//
//	udp    to the gossip port + 1 of every seed and known member
//	group  to that port of the cluster's multicast group
//	frame  Ethernet type 0x88B5 (IEEE Std 802, local experimental) on the share's
//	       interface: to the shared MAC, like clients' frames; in mode forward,
//	       to the broadcast address
//
// # Parts
//
// Each share has its own daemon, which opens and runs the parts that it needs.
//
// Start and stop:
//
//	Settings      config.go     the validated configuration; reload.go rereads it
//	Run           shares.go     runs all shares of the process
//	waitingShare  waiting.go    stands in for a share until the machine is ready
//	daemon        daemon.go     opens, runs and closes the parts of one share
//	live          again.go      restarts a daemon whose interface was recreated
//	watchdog      systemd.go    notifies systemd while the engine answers
//
// The protocol:
//
//	Engine        engine.go     drives the core: heartbeats, ticks, arm and confirm
//	standIn       standin.go    takes the engine's turns while its thread is blocked
//	gossip        gossip.go     finds members and their addresses; heals partitions
//	gate          gate.go       asks syncd whether it has the cluster's connections
//	barriers      barrier.go    waits for syncd before a bucket moves
//
// The kernel:
//
//	applier       applier.go    writes the bucket sets
//	openLAN       daemon.go     the VIPs, the shared MAC, ARP and neighbour discovery
//	forwarding    forward.go    in mode forward, sends frames on to their owners
//	reshaper      reshape.go    divides the share as the virtual services require
//	keeper        kept.go       restores state that another program changed
//
// Whether this director should serve:
//
//	clients       clients.go    probes the peers as a client, and judges the results
//	courier       courier.go    carries probe results in frames when gossip fails
//	pinger        ping.go       pings the ping nodes
//	filling       filled.go     how far IPVS is configured for the share
//	fitness       fitness.go    detects local faults, such as late ticks
//	rating        rating.go     lowers the weight, or marks the director degraded
//
// Faults of the LAN:
//
//	watchAnswers  answers.go    checks that the master answers for the VIPs
//	strangers     strangers.go  other hosts that claim a VIP
//	foreigners    foreign.go    senders whose heartbeats are rejected
//	watchFlood    flooded.go    compares the traffic that the directors receive
//	watchFlooding unflooded.go  detects a switch that does not flood
//
// For the operator, http.go serves the control socket. The commands are in
// status.go (printed by draw.go), health.go, events.go, explain.go, buckets.go,
// drain.go and check.go, and the metrics in metrics.go.
package director
