// Package bpf enforces a director's share with a BPF program. Its Filter has the
// methods, configuration and errors of nft.Filter, which is the reference.
//
// The kernel marks a frame to the shared MAC as another host's, and its IP layer drops the
// frame. The program marks the frames of this director's buckets as this host's, and gives them
// the accept tag, which the C sources call the pass. Some interfaces mark every frame as this
// host's, so nft.Companion drops the frames without that tag. Without the program nothing is
// accepted, on any interface.
//
//	driver ─► saru_refuse ─► saru_admit ─► firewall ─► IPVS ─► nft.Companion
//	          XDP, optional  tc ingress                        no resets while
//	          only drops     drops or admits                   buckets move
//	                 ▲             ▲
//	                 └ struct share ┘ ◄── Apply, Confirm and Enter store into mapped memory
//
// What must hold:
//
//   - A frame is admitted only while the lease is live, and only if
//     partition.Divider.Decide names one of our buckets.
//   - The lease ends Config.Lease after Arm was called for the newest confirmed heartbeat,
//     whatever happens to the process. After a suspend it ends within one timer tick.
//   - If the program cannot decide a packet as nftables would, it drops the packet. So
//     directors with different backends never both accept a packet.
//   - Close leaves the interfaces as Open found them.
//
// # Differences from nftables
//
// A datagram is decided by its first fragment, not after reassembly. It is dropped if that
// fragment ends before the deciding fields. An IPv6 packet is dropped if it has more than
// eight extension headers, or is a fragment within a fragment.
//
// # Packets that also need the table
//
// To real servers' packets under LVS-NAT the program only gives the accept tag. The table admits
// them; see nft.Companion. With Config.Local the same holds for the clients' packets.
//
// # Handing on
//
// With Config.Own (mode forward) the programs also do all the work of nft.Forwarder, which is the
// reference, by the routes of Filter.SetRoutes. So no packet passes that table. The programs decide a
// packet first, and then send it or its copies to the other directors.
//
// # The fast path
//
// With Options.FastPath each program hands the packets that it admits to internal/kernel/fastpath,
// which may send them straight to their real server. So the lease is checked for each of them too.
//
// # Where things are
//
//	filter.bpf.c  the programs: holdings, lease, fragments, counters
//	packet.h      the parser, as partition.ParsePacket
//	plan.h        a packet's bucket, as partition.Divider.Decide
//	hand_on.h     forwarding to other directors; routes.go fills its maps
//	filter.go     Open, Apply, Verify, Reset, Replan, Close
//	change.go     Prepare and Enter: new programs for two plans, and their stage
//	lease.go      the lease behind Arm and Confirm, and its clock
//	state.go      the shared memory and the counters, which outlive a plan
//	plan.go       a plan as constants and maps; load.go loads the programs with them
//	attach.go     tcx, clsact and XDP; obstacles.go: where nftables is safer
//
// The tests that send packets are in package nft, which runs them for every backend.
package bpf
