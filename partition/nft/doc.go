// Package nft enforces a director's share with nftables.
//
// Every director receives every frame for a virtual address, addressed to a MAC that no
// interface has. The kernel marks such a frame as another host's (PACKET_OTHERHOST), and its
// IP layer drops the frame unless a rule of this package changes that mark to PACKET_HOST.
// So the filter fails closed: without our table, or without a live lease, nothing is accepted.
//
// What must hold:
//
//   - A frame to the shared MAC is admitted only if the lease is live and the frame's bucket
//     is ours. Packets that open a flow need their bucket in the map open. Other TCP and SCTP
//     packets need it in the map rest.
//   - The rules compute the same bucket as partition.Divider.Decide, for every packet.
//   - The lease ends by itself no later than Config.Lease after Arm(n) was called for the last
//     confirmed n, whatever happens to the process, its netlink socket or other programs' tables.
//   - When Apply returns nil, it has read its buckets back from the kernel. If it cannot know
//     what the kernel has, it returns ErrUnknown.
//   - The packet mark is never written. The hash and the lookup use only registers.
//
// # A packet's path
//
// A table of family inet decides each packet. A second table, of family netdev and with the
// same name, admits it. Most chains exist once for each address family, as in vip_ip and
// vip_ip6. Package partition lists the functions that build them, in order.
//
//	ingress, on the LAN interface                 input, priority -10
//	  to a VIP? ─► vip                              accept tag? clear it, accept
//	                │                               from lo: accept
//	 own MAC ───────┼─► own: count, accept          to a VIP and the shared MAC?
//	 fragment ──────┼─► fragment: lease? tag it       │ still a fragment: drop
//	                ▼                                 │
//	        judged: judge ◄───────────────────────────┘
//	                │ service ─► chains of its division: tcp_0, udp_0, sctp_0, tcp_1, …
//	                │ ICMP ────► icmp: an error by its quote: quote0_0, …
//	                │ else ────► other: by source address
//	                ▼
//	  class and bucket of the packet ─► map open or rest:
//
//	    ours:    continue, to ours
//	    moving:  return to judged, and on to moving
//	    foreign: drop
//
//	moving: opens a flow? add it to superseded, drop     later packet of such a flow? drop     else ours
//	ours:   at ingress ─► admit: shared MAC? lease? tag     at input: lease? accept
//
//	gate (netdev), after ingress: accept tag or fragment tag? PACKET_HOST
//	mute, output: a reset for an unknown connection of a bucket in settling? drop
//	              one whose connection has been unknown for less than ResetDelay? drop
//	backstop, input, after IPVS: SCTP of class rest in such a bucket? drop
//
// Each chain asks one question:
//
//	chain    question                        answers
//	vip      a whole packet, to shared MAC?  yes: judge; no: own or fragment
//	judge    which service and protocol?     goto tcp_0, udp_0, icmp, other, …
//	tcp_0    who holds the bucket?           continue: we do; return: it moves; drop
//	judged   did judge return?               then the bucket moves: goto moving
//	moving   a flow from before the move?    yes: ours; no: drop
//	ours     is the lease live?              yes: accept, at ingress with a tag; no: drop
//
// So one map element decides a packet. A bucket that is in rest but not in
// open is moving, and its new flows belong to the other director. The set superseded
// remembers those flows for a minute, so that their later packets are dropped here, too.
// That set can fill up, and the host would reset the flows that it misses. So a bucket that
// is given away also stays in the set settling until it leaves rest. While a bucket settles,
// this host resets none of its unknown connections.
//
// With Config.Local the set superseded stays empty, and the chain mute is in the postrouting
// hook. A bucket may then be moving for hours, on several directors at once.
//
// # The tags
//
// A chain of family inet may set the packet type only in prerouting, which a frame for
// another host never reaches (nft_meta_set_validate in net/netfilter/nft_meta.c). A netdev
// chain may, but no table can see another table's sets. So the inet table marks our packets
// with the accept tag, and the netdev table's chain, named gate, admits them. The tag is a random
// value, new at each Open, in skb->priority, which is 0 on arrival. Companion and the BPF
// program call it the pass. If either table is missing, nothing is admitted. The input chain
// clears the tag.
//
// The input chain decides the packets that have no tag: reassembled datagrams, and packets
// that another program admitted. Only the first fragment of a datagram has ports. So every
// director with a lease admits all fragments, up to a rate limit, with a second random value,
// the fragment tag. The kernel always reassembles IPv4 before the input hook. It reassembles
// IPv6 there only if IPVS or the chain defrag requests that. Otherwise the input chain drops
// the fragments, and counts them (Stats.Pieces). Connection tracking reassembles earlier, and NAT
// may then lead a datagram past the input chain. So the chain prerouting decides the whole
// datagrams that have the fragment tag.
//
// # The lease
//
// A netlink transaction waits for other programs' transactions, for seconds if they load a
// blocklist. And a process that is stopped between its decision to renew and its write would
// write a whole new lease when it continues. So the lease is renewed from the packet path.
// The Filter sends datagrams to itself, and a chain of the output hook consumes them:
//
//	arm n       puts n into the set armed, for Lease/3
//	confirm n   if n is still in armed, sets the only element of
//	            the set lease to live for the other two thirds
//
// A late confirm finds that its n has expired, and renews nothing. The datagrams carry a
// random key, and must come from this process's uid. The chain runs before conntrack and any
// usual filter chain. It drops the datagrams that it consumes, which the sender sees as EPERM.
// So a datagram that arrives at the socket shows that n is not armed, or that the table is gone.
//
// Each share binds its own port for these datagrams. That port is also the lock that keeps a
// second daemon for the share out of this network namespace.
//
// # A saved ruleset
//
// The listing of these tables loads; package nftable has the rules for that. It shows a bucket as
// "meta mark"; nft --debug=netlink shows the real rules. A faithful copy of the sets
// would bring back old buckets with a live lease. So the sets lease and unsaved come from
// nftable.NewUnsavableSet. A copy thus has no lease. It cannot get one
// either, since its rules consume no datagram without the element of unsaved: Arm fails with ErrGone.
//
// # A change of the plan
//
// Prepare edits the table in place. A service that two plans divide differently then has
// chains that compute both buckets. The set stage holds which plans rule, and Enter changes
// it with a datagram, like the lease. A flow that only one plan gives to this director is
// treated like a flow of a moving bucket. Unknown connections of such a service get no reset.
//
// # Where things are
//
//	filter.go           Open, Reset, Replan, Verify, Close and Tidy
//	config.go           Config and its validation
//	apply.go            Apply, which writes the maps open and rest
//	lease.go            Arm, Confirm and their rules; renewal.go sends their datagrams
//	settle.go           Settle, and the chains mute and backstop
//	mute_input.go       MuteAtInput, which moves the chain mute behind IPVS
//	delay.go            Config.ResetDelay, for connections that IPVS may just have lost
//	change.go           Prepare and Enter; stage.go has their rules
//	edit.go             how a table is changed while packets pass
//	fingerprint.go      whether another program has changed a table
//	stats.go            Stats and Buckets
//	table.go            the sets, and the table as a whole
//	admit.go            the chains at the hooks: ingress, gate and input
//	interfaces.go       their copies for Config.FurtherInterfaces
//	decide.go           the chains that find a packet's service, class and bucket
//	family.go           the fields of IPv4 and IPv6, and the bucket's computation
//	fullnat.go          the chains that translate the clients' addresses
//	inside.go           the chains for real servers' packets under LVS-NAT
//	untranslated.go     those behind IPVS, for port forwards, routed and outgoing connections
//	expr.go             the building blocks of rules
//	queued.go           the table for package queue, where user space decides
//	companion.go        the table for package bpf, where a BPF program decides
//	forwarder.go        the Forwarder, for package forward
//	forwarder_table.go  the Forwarder's sets and rules; forwarder_liveness.go has the set live
//	probe.go            whether the kernel has the features that the rules need
//	obstacles.go        other programs' rules that would drop admitted packets
package nft
