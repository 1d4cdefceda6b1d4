// Package forward lets directors share virtual addresses where switches do not flood,
// or where a router spreads the flows. There is no shared MAC. A frame comes to the
// director that answered ARP, or that the router chose, which forwards it to the
// bucket's owner.
//
//	router ──► d1 (answers ARP) ── bucket of d2 ──► d2 ──► real server
//	             │ own bucket
//	             └──► real server
//
// What must hold:
//
//   - Receiving is not accepting. The Fence marks each frame for a virtual address as
//     PACKET_OTHERHOST, and only the filter admits it, under the lease. Without the filter
//     nothing is accepted. Without the Fence the filter still decides.
//   - Forwarding admits nothing. The next director decides the frame under its own
//     lease. A stale route can lose a packet, but never has it accepted twice.
//   - No frame loops: a frame from a director is never forwarded again, except
//     once if it is a probe (nft.ForwardingProbeSeq).
//   - While a bucket moves, both directors get its established flows, as they would
//     from a switch that floods (Routes.Held).
//   - Close leaves the interface as Open found it.
//
// The Fence is a traffic control program in the clsact hook, which runs before the ingress
// hook of nftables. The filter of partition/bpf runs earlier still, so the Fence leaves the frames
// alone which that filter has admitted:
//
//	nftables:               Fence: OTHERHOST ─► nft: Forwarder ─► nft: Filter ─► gate: HOST
//	BPF:      filter: forwards, or HOST ─► Fence: leaves it
package forward
