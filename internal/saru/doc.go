// Package saru is the saru daemon of one director. It opens the parts below,
// connects them, runs them, and serves the control socket.
//
// What must hold:
//
//   - Bad input is refused before the kernel is touched.
//   - A clean stop leaves nothing in the kernel, unless Options.Keep is set.
//   - A part imports only parts from lower floors. Only this package imports the
//     engine: other parts name the few methods that they need in an interface.
//
// # Parts
//
// Start with package engine, which follows a heartbeat from the tick to the lease.
//
//	4  director   one daemon for each share
//
//	3  engine     drives membership.Core: heartbeats, the lease, the bucket sets
//	   prober     probes the other directors as a client would
//	   lanwatch   detects faults of the LAN, tries whether it floods, pings the ping nodes
//	   preflight  checks the kernel and the machine before a start; 'saru check'
//
//	2  transport  the sockets of heartbeats: UDP, multicast, Ethernet frames
//	   gossip     finds members, and carries their metadata
//	   services   reads IPVS, and changes the share's division as it requires
//	   local      asks the syncd and the checkd of this director
//	   notify     runs the operator's programs at changes
//	   remote     carries an operator's request to another director
//
//	1  settings   the configuration file, validated
//	   api        status, health, explain and metrics, as types and as text; their client
//
//	0  journal    the recent events
//	   fault      the table of faults, and the fitness that follows from it; no I/O
//	   probe      the rules of probes; no I/O
//
// # A share from start to stop
//
//	check the machine, take the control sockets   run.go        Run, openAll
//	open the sockets, a closed table, the VIPs    open.go       open
//	remove the leftovers of a crashed run         leftovers.go  removeLeftovers
//	or wait for an interface, an address, IPVS    waiting.go    await
//	run the parts                                 tasks.go      run
//	give the share away, then close everything    open.go       close
//	start again if an interface was recreated     restart.go    supervise
//
// While a share runs:
//
//	lan.go       announces the VIPs while this director is the master, or the owner
//	forward.go   in mode forward, routes frames to their buckets' owners
//	single.go    in mode single, fences the own MAC and moves the share
//	kept*.go     restore kernel state that another program changed
//	reload.go    applies a changed configuration
//	systemd.go   feeds the watchdog
//	control.go   routes requests to status.go, explain.go and ownership.go
//	directors.go passes requests on to other directors, and answers theirs
//	siblings.go  passes requests on to the other shares of the process
package saru
