// Package bpf enforces a director's share with a BPF program. Its Filter has the
// methods, configuration and errors of nft.Filter, which is the reference.
//
// The kernel takes a frame to the shared MAC for another host's, and its IP layer drops
// it. The program marks the frames of this director's buckets as this host's, and gives
// them a pass. Some interfaces mark every frame as this host's, so nft.Companion drops
// the frames without a pass. Without the program nothing is accepted, on any interface.
//
//	driver ─► saru_refuse ─► saru_admit ─► firewall ─► IPVS ─► nft.Companion
//	          XDP, optional  tc ingress                        no resets while
//	          only drops     drops or admits                   buckets move
//	                 ▲             ▲
//	                 └ struct share ┘ ◄── Apply, Confirm and Enter store into mapped memory
//
// What must hold:
//
//   - a frame is admitted only while the lease lives, and only if
//     partition.Divider.Decide names one of our buckets;
//   - the lease ends Config.Lease after Arm was called for the newest confirmed
//     heartbeat, whatever happens to the process. After a suspend it ends within a tick;
//   - where the program cannot decide as nftables would, it drops. So directors with
//     different backends never both accept a packet;
//   - Close leaves the interfaces as Open found them.
//
// # Differences from nftables
//
// A datagram is judged by its first fragment, not after reassembly. It is dropped if that
// fragment ends before the deciding fields. An IPv6 packet is dropped if it has more than
// eight extension headers, or is a fragment within a fragment.
//
// # The pass
//
// Real servers' packets under LVS-NAT, and all packets with Config.Own (mode forward), are
// only given the pass. The table admits them: see nft.Companion. With Config.Own the
// program runs before nft.Forwarder, so Stats.Foreign includes the forwarded frames.
//
// # Where things are
//
//	filter.bpf.c  the programs: holdings, lease, fragments, counters
//	packet.h      the parser, as partition.ParsePacket
//	plan.h        a packet's bucket, as partition.Divider.Decide
//	filter.go     Open, Apply, Verify, Reset, Replan, Close
//	change.go     Prepare and Enter: new programs for two plans, and their stage
//	lease.go      Arm and Confirm, and their clock
//	state.go      the mapped share and the counters, which outlive a plan
//	plan.go       a plan as constants and maps; load.go loads the programs with them
//	attach.go     tcx, clsact and XDP
//
// The tests that send packets are in package nft, which runs them for every backend.
package bpf
