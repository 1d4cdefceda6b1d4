// Package capacity measures how much more a cluster can carry than one plain IPVS director.
// Capacity is the plain director's processor time for a connection, divided by that of the
// cluster's busiest director. docs/internals/benchmarks.md explains the method and the columns.
//
// It runs in a guest with one processor and a counted clock. Each director's network card is a
// tap device, and this process is the switch, the router and the clients:
//
//	           generator.go, frames.go    clients' packets
//	                      │
//	wire.go    ┌──────────┴─────────┐     times each write, and checks off what is forwarded
//	           │     │     │        │
//	site.go    d1    d2    …        r1    r1 answers ARP and saru's probes
//
// The kernel handles a frame to its end within the write to the tap, so the duration of the
// write is the director's time for that frame. Daemons and sync threads have their own clocks.
//
// What must hold:
//
//   - No other task runs during a write. This process has real-time priority above saru's.
//   - A load fails unless each packet was forwarded exactly once, every director kept its share
//     or route, syncd lost no event, and a sample of open connections is in every kernel.
//   - Every nanosecond of a load is idle, a director's, this process's, or reported as nobody's.
//   - A figure that rests on an assumption is named "net", and is never given as the capacity.
package capacity
