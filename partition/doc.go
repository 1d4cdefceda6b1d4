// Package partition decides which director accepts a packet. The flow space is cut
// into buckets, and every bucket has at most one owner.
//
// The package is pure: sets of buckets, their assignment to directors, and the
// bucket of a packet. The packages below it enforce a share in the kernel.
//
// # A packet's fate
//
// The functions of nft do not see packets. Each builds the rules for its step.
//
//	the router asks for the VIP's MAC        lan/answer.go     answerARP, answerND
//	  │ the master answers with the shared MAC
//	the switch floods the frame to all       lan/arp.go        openARP joins the MAC
//	  │ the kernel marks it "for another host"
//	for a VIP?              no: untouched    nft/admit.go      ingress
//	  │
//	which service, so which Division?        nft/judge.go      judge, services
//	  │
//	does it open a flow?    cut off: drop    nft/judge.go      flowChains
//	  │
//	which bucket?                            nft/family.go     bucketOf
//	  │
//	whose bucket?           another's: drop  nft/stage.go      judgement
//	  │                                      nft/share.go      verdict
//	is the bucket moving?   new flow: drop   nft/judge.go      moves
//	  │
//	is the lease live?      no: drop         nft/admit.go      ours, leased
//	  │
//	mark it "for this host"                  nft/admit.go      gate
//	  │
//	IPVS, or a local socket                  nft/admit.go      input
//	  │
//	unknown connection of a bucket           nft/silence.go    mute, backstop
//	that has just moved: no reset
//
// The variants change one part each:
//
//	mode forward     one director gets the frame     forward/program.go  assemble
//	                 and forwards it to the owner    nft/forwarder.go    hand
//	backend nfqueue  user space finds the bucket     queue/reader.go     answer
//	                                                 queue/share.go      accept
//	backend bpf      one program does all steps      bpf/filter.bpf.c    saru_admit
//	                 up to "for this host"
//	LVS-NAT          replies are judged, mirrored    nft/inside.go       judgeInside
//	fragments        judged after reassembly         nft/admit.go        input
//	services change  two plans judge them            nft/stage.go        judgement
//
// [Divider.Decide] is the same decision in Go, and the place to start reading:
//
//	bytes ──ParsePacket──► Packet ──Divider.Decide──► Decision: class, bucket
//	                                     │
//	              Plan: VIPs, services ──┘ each with its Division: sense, method, netmask
//
// [Assign] chooses the owners, and nft.Filter.Apply writes a director's buckets to
// its kernel. While services change, [Change.Decide] combines the decisions of two plans.
//
// What must hold:
//
//   - an assignment gives every bucket to exactly one of the members, each
//     member has its exact proportion rounded down or up, and no assignment
//     with such shares moves fewer buckets;
//   - the same input gives the same assignment, and the same decision, on
//     every director;
//   - Divider.Decide equals what the kernel's rules do, for every packet;
//   - two directors with a ruling plan in common never both open a flow, and a
//     Change does not affect a service on which its plans agree.
package partition
