// Package versus measures syncd beside conntrackd, on the running kernel, in
// one run: flows synchronised a second, processor time and bytes for each.
//
// Both daemons run as a pair, one in each of two namespaces on a switch, and
// carry the same number of new flows from the one to the other:
//
//   - conntrackd (FT-FW over multicast, with its external cache) learns of UDP flows from
//     its kernel. A third node makes each flow with one datagram, so each causes one
//     event, which is conntrackd's best case. A TCP flow causes three.
//   - syncd runs without IPVS. It is given the datagrams that a kernel's sync thread
//     would send, and encodes those that the peer's kernel would receive. So conntrackd's
//     figures include the kernel's work in its netlink calls, and syncd's figures do not.
//
// Bytes are counted on the wire, with all headers. Processor time is that of the two
// processes, in user space and in the kernel.
package versus
