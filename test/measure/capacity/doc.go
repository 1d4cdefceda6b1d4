// Package capacity measures how much more a cluster can carry than one plain IPVS director.
// Capacity is the plain director's processor time for a connection, divided by that of one of the
// cluster's directors. docs/internals/benchmarks.md explains the method and the columns.
//
// It runs in a guest with one processor and a counted clock. Each director's network card is a
// tap device, and this process is the switch, the router and the clients:
//
//	           generator.go, frames.go    clients' packets, for d1 alone
//	                      │
//	wire.go    ┌──────────┴─────────┐     times each write, and checks off what is forwarded
//	           │     │     │        │
//	site.go    d1    d2    …        r1    r1 answers ARP and saru's probes
//	                 │     │
//	peers.go         repeat d1's records for their own connections
//
// Only d1 is measured. The other directors run a real saru, and this process stands in for their
// syncds. The kernel handles a frame to its end within the write to the tap, so the duration of the
// write is the director's time for that frame. Daemons and sync threads have their own clocks.
//
// What must hold:
//
//   - No other task runs during a write. This process has real-time priority above saru's.
//   - A load fails unless d1 forwarded each of its packets exactly once and no others, every
//     director kept its share or route, syncd lost no event, and d1's kernel has a sample of all
//     directors' open connections.
//   - Nothing that the other directors or this process do is charged to d1.
package capacity
