// Package nft enforces a director's share with nftables.
//
// Every director receives every frame for a virtual address, addressed to a
// MAC that no interface has. The kernel takes such a frame for somebody else's
// (PACKET_OTHERHOST) and its IP layer drops it, until a rule of this package
// makes it this host's. So admission is a positive act: without our table, or
// without a live lease, nothing is accepted.
//
// What must hold:
//
//   - a frame to the shared MAC is admitted only if the lease lives and its
//     bucket is ours: in open (packets that open a flow) or in rest (others of
//     TCP and SCTP);
//   - which bucket that is, partition.Divider.Decide says, for every packet;
//   - the lease ends by itself no later than Config.Lease after Arm(n) was
//     called for the last n that was confirmed, whatever happens to the
//     process, its netlink socket or other people's tables meanwhile;
//   - what Apply returned for is in the kernel, read back; if that cannot be
//     known the error is ErrUnknown;
//   - the packet mark is never written: the hash and the lookup are done in
//     registers.
//
// # The fate of a packet
//
// A table of family inet judges. A second one, of family netdev and with the same
// name, admits. Most chains exist once for each address family: vip_ip and vip_ip6.
// Package partition lists the functions that build them, in order.
//
//	ingress, on the LAN interface                 input, priority -10
//	  to a VIP? ─► vip                              with a pass: take it, accept
//	                │                               from lo: accept
//	 own MAC ───────┼─► own: count, accept          to a VIP and the shared MAC?
//	 fragment ──────┼─► fragment: lease? piece        │ still a fragment: drop
//	                ▼                                 │
//	        judged: judge ◄───────────────────────────┘
//	                │ service ─► chains of its division: tcp_0, udp_0, sctp_0, tcp_1, …
//	                │ ICMP ────► icmp: an error by its quotation: quote0_0, …
//	                │ else ────► other: by source address
//	                ▼
//	  class and bucket of the packet ─► map open or rest:
//
//	    owned:     continue, to ours
//	    in motion: return to judged, and on to moving
//	    foreign:   drop
//
//	moving: opens a flow? note it in superseded, drop     rest of such a flow? drop     else ours
//	ours:   at ingress ─► admit: shared MAC? lease? pass    at input: lease? accept
//
//	gate (netdev), behind ingress: pass or piece? host
//	mute, output: a reset for an unknown connection of a bucket in settling? drop
//	              one whose connection has been unknown for less than ResetDelay? drop
//	backstop, input, behind IPVS: SCTP of class rest in such a bucket? drop
//
// Each chain asks one question:
//
//	chain    question                        answers
//	vip      a whole packet, to shared MAC?  yes: judge; no: own or fragment
//	judge    which service and protocol?     goto tcp_0, udp_0, icmp, other, …
//	tcp_0    who holds the bucket?           continue: we do; return: it moves; drop
//	judged   did judge return?               then the bucket moves: goto moving
//	moving   a flow from before the move?    yes: ours; no: drop
//	ours     is the lease live?              yes: accept, at ingress with a pass; no: drop
//
// One map element thus decides a packet, and counts it. During a hand-over a bucket is
// in motion: it is in rest, but not in open. New flows then belong to the other
// director. The set superseded remembers them for a minute, so that their later
// packets are dropped here, too. That set can fill up, and the host would reset the
// flows that it misses. So a bucket that is given away also stays in the set settling
// until it leaves rest.
//
// # The pass
//
// The kernel lets no chain of family inet set the packet type but in
// prerouting, which a frame for another host never reaches
// (nft_meta_set_validate in net/netfilter/nft_meta.c), and lets no table see
// another's sets. So the first hands the second a pass: a random value, new
// at each Open, in skb->priority, which is 0 on arrival. If either table is
// missing nothing is admitted. Input takes the pass back.
//
// Input judges packets without a pass: reassembled datagrams, and packets that another
// program admitted. Only the first fragment has ports. So every director with a lease
// admits all fragments, up to a limit, with a second secret value: the piece. The
// kernel always reassembles IPv4 before the input hook. It reassembles IPv6 there only
// on request, of IPVS or of the chain defrag. Without either, input drops the
// fragments and counts them (pieces).
//
// # The lease
//
// A netlink transaction waits for other people's transactions, seconds if they
// load a blocklist, and a process that is stopped between its decision to
// renew and the write would write a whole new lease when it goes on. So leases
// are renewed from the packet path, by datagrams that the Filter sends to
// itself and that a chain of the output hook consumes:
//
//	arm n       puts n into the set armed, for Lease/3
//	confirm n   if n is still in armed, sets the element of the shared MAC in
//	            the set lease to live for the other two thirds
//
// Sent late, a confirm finds its n lapsed and renews nothing. The datagrams
// carry a random secret and must come from this process's uid. The chain runs
// before conntrack and any usual filter chain, and what it consumes it drops,
// which the sender sees as EPERM; a datagram that comes back unconsumed
// therefore shows that n is not armed, or that the table is gone.
//
// The sender's address and port, one for each share, are also the lock that
// keeps a second daemon for it out of this network namespace.
//
// # A change of the plan
//
// Prepare edits the table in place. A service that two plans divide differently then has
// chains that compute both buckets. The set stage says which plans rule, and Enter changes
// it by a datagram, like the lease. A flow that only one plan gives to this director is
// treated like a bucket in motion. Unknown connections of such a service get no reset.
//
// # Where things are
//
//	admit.go    the hooks: ingress, gate, input, and what asks for the lease
//	inside.go   LVS-NAT: what real servers send, from ingress to the forward hook
//	judge.go    what decides a packet: services, ICMP, classes, buckets that move
//	silence.go  mute and backstop: no resets for connections that may still come
//	delay.go    no resets for connections that IPVS may just have lost
//	family.go   where the fields are, IPv4 and IPv6, and how a bucket is computed
//	lease.go    the chain of the renewal; renewal.go sends its datagrams
//	table.go    the sets, and the table as a whole
//	share.go    Apply: the maps open and rest; Settle
//	change.go   Prepare and Enter; stage.go has their rules
//	edit.go     how a table is changed while packets pass
//	queued.go   the table where queues judge instead of maps (package queue)
//	companion.go  the table where a BPF program judges and admits (package bpf)
//	forwarder.go  a table before this one that hands others' frames on, where
//	            there is no shared MAC (package forward)
//	config.go   what a Filter needs to know, and what it refuses
//	probe.go    whether this kernel has what the rules need
//	obstacles.go  other people's rules that would drop what is admitted
//	fingerprint.go  whether another program has changed a table
//	expr.go     the expressions that rules are made of
//	filter.go   Open, Reset, Arm, Confirm, Verify, Close; stats.go what was counted
package nft
