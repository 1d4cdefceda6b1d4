// Package compare measures the methods of synchronising directors' connection tables, in the
// lab and under the same load: the kernel's own sync threads, and syncd with the tap, with the
// kernel module and with BPF programs. Flags and JSON call a method a "way".
//
// What is measured:
//
//   - how long after a client's SYN the peer director's kernel has the
//     connection, on quiet and on busy directors;
//   - of connections that arrive all the time, which ones the peer lacks when
//     the director's link is cut in the midst, by their age at the cut;
//   - processor time, of the machine and of the daemons, for each connection.
//
// What must hold: every method is observed by the same means, which is the module's look-up of
// one entry in the peer's kernel. So the module is always loaded. The other methods are
// configured not to use it, and then nobody listens to its events.
//
// The lab's processors are emulated. With the virtual clock the guest has one processor, and
// its clock advances a nanosecond for each instruction. The client, the server and both
// directors then share 10^9 instructions a second, and neither the emulation nor other load on
// the host shows in the results. With the real clock both do.
//
// Calibrate measures the same round trip between two namespaces in the guest and natively. The
// ratio of the two is how much slower the guest's processors are. To estimate a native
// latency, subtract the fixed waits (the module's millisecond), divide by the ratio, and add
// them again.
package compare
