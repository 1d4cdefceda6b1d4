// Package partition decides which director accepts a packet. A hash divides the flows into
// buckets, and every bucket has at most one owner.
//
// The package does no I/O. It has sets of buckets, their assignment to directors, and the
// bucket of a packet. Its subpackages make the kernel admit only a director's own buckets.
//
// # A packet's path
//
// The functions of nft do not see packets. Each builds the rules for its step.
//
//	the router asks for the VIP's MAC        lan/answer.go  answerARP, answerND
//	  │ the master answers with the shared MAC
//	the switch floods the frame to all       lan/arp.go     openARPSocket
//	  │ the kernel marks it "for another host"
//	for a VIP?            no: untouched      nft/admit.go   ingressChains
//	  │
//	which service, so which Division?        nft/decide.go  decisionChains, serviceDispatchRules
//	  │
//	does it open a flow?  truncated: drop    nft/decide.go  flowChains
//	  │
//	which bucket?                            nft/family.go  computeBucket
//	  │
//	whose bucket?         another's: drop    nft/stage.go   verdictRules
//	  │                                      nft/apply.go   verdictFor
//	is the bucket moving? new flow: drop     nft/decide.go  movingBucketChains
//	  │
//	is the lease live?    no: drop           nft/admit.go   ownedBucketChain, matchLeaseLive
//	  │
//	mark it "for this host"                  nft/admit.go   setPacketHostChain
//	  │
//	IPVS, or a local socket                  nft/admit.go   inputChains
//	  │
//	unknown connection of a bucket           nft/settle.go  dropResetChains, dropUnknownSCTPChains
//	that has just moved: no reset
//
// The variants change one part each:
//
//	mode forward     one director gets the frame   forward/program.go      assembleFence
//	                 and forwards it to the owner  nft/forwarder_table.go  familyChains
//	backend nfqueue  user space finds the bucket   queue/reader.go         sendVerdicts
//	                                               queue/share.go          shouldAccept
//	backend bpf      one program does all steps    bpf/filter.bpf.c        saru_admit
//	                 up to "for this host", and    bpf/hand_on.h           address_to_owner
//	                 forwards in mode forward
//	LVS-NAT          replies are hashed mirrored   nft/inside.go           realServerDecisionChains
//	fragments        decided after reassembly      nft/admit.go            inputChains
//	services change  two plans decide together     nft/stage.go            verdictRules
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
//   - An assignment gives every bucket to exactly one member. Each member has its exact
//     proportion, rounded down or up, and no other such assignment moves fewer buckets.
//   - The same input gives the same assignment and the same decision on every director.
//   - Divider.Decide agrees with the kernel's rules for every packet.
//   - Two directors with a ruling plan in common never both admit a new flow.
//   - A Change does not affect a service on which its plans agree.
package partition
