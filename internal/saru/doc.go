// Package saru is the saru daemon of one director. It opens the parts below,
// connects them, runs them, and serves the control sockets.
//
// What must hold:
//
//   - Bad input is refused before the kernel is touched.
//   - A clean stop leaves nothing in the kernel, unless Options.KeepKernelState is set.
//   - A part imports only parts from lower layers. Only this package imports the
//     engine: other parts name the few methods that they need in an interface.
//
// # Who owns what
//
//	process             SIGHUP, systemd, the log level, the IPVS reader, the trackers, the state file
//	  share             one for each configured share: its accepted configuration and socket
//	    waitingShare    while the machine lacks an interface, an address or IPVS
//	    runningShare    the open parts, from a start to the next stop or restart
//	      mode          lanShare, routedMode, or basicMode on a node without addresses
//	        lanMode     flood, forward, auto or single
//
// Each share has a control socket, and a port for metrics while it runs. A requestRouter serves
// both. The first share has the configured ones, so its router answers for all shares.
//
// # Parts
//
// Start with package engine, which follows a heartbeat from the tick to the lease. The
// numbers are the layers.
//
//	6  preflight  checks the kernel and the machine before a start; 'saru check'
//
//	5  engine     drives membership.Core: heartbeats, the lease, the bucket sets
//	   prober     probes the other directors as a client would
//	   lanwatch   detects faults of the LAN, tries whether it floods, pings the ping nodes
//
//	4  foreign    finds listed directors with another key, and keeps this one out beside them
//	   firewall   the ports and rules that the daemons need; 'saru check --firewall'
//
//	3  transport  the sockets of heartbeats: UDP, multicast, Ethernet frames
//	   services   reads IPVS, and changes the share's division as it requires
//	   ownernet   gives the owner its addresses, routes and rules, with share.local = "owner"
//	   arp        asks the hosts on a LAN, and announces the VIPs, within one budget of frames
//	   hostnet    finds a lost own address or default route
//	   ifcheck    finds a virtual address that belongs to another interface
//	   addrlist   compares this director's addresses with those of the others; no I/O
//	   route      says how fit the director is, by addresses that a routing daemon exports
//	   local      asks the syncd and the checkd of this director
//	   notify     runs the operator's programs at changes
//	   track      runs the trackers, once for all shares
//	   remote     carries an operator's request to another director
//	   guard      holds back resets of connections whose entries may be under way, in mode routed
//
//	2  settings   the configuration file, validated
//	   api        status, health, explain and metrics, as types and as text; their client
//	   faultlog   an event for the beginning and the end of each director's faults; no I/O
//
//	1  verdict    whether the whole cluster is healthy, and why not; no I/O
//	   nat        the sysctls that the translation of clients' addresses needs
//	   handshake  samples the clients' handshakes, and tells whether they are answered
//	   changes    one line for each thing that happened, from the directors' events; no I/O
//
//	0  fault      the table of faults, and the fitness that follows from it; no I/O
//	   probe      the rules of probes; no I/O
//	   hostconns  lists this machine's TCP connections
//	   balancer   the checks of a balancer in front of routed directors
//
// The packages gossip and eventlog, which checkd uses too, are in internal/daemon.
//
// # From start to stop
//
//	check the machine, take the control sockets   process.go    Run, openShares
//	open the sockets, a closed filter, the VIPs   running.go    open
//	remove the leftovers of a crashed run         leftovers.go  removeLeftoverKernelState
//	or wait for an interface, an address, IPVS    waiting.go    waitForPrerequisitesAndOpen
//	run the parts until the share is given away   tasks.go      run
//	close everything                              running.go    close
//	start again if an interface was recreated     share.go      restart
//
// While a share runs:
//
//	backend.go    adapts the filters of nftables, BPF and nfqueue to the engine
//	election.go   is the mode of a share without an address
//	fastpath*.go  keep the fast path attached, and tell it of the services
//	handshakes.go gives package handshake the share's buckets and services
//	lan.go        announces the VIPs while this director is the master, or the owner
//	localconns.go counts the local connections in each bucket, which a move must not end
//	neighbours.go gives package arp the hosts, and has it ask for missing MACs
//	mode*.go      have what a LAN needs (mode_lan.go), and what routing needs (mode_routed*.go)
//	repair*.go    restore kernel state that another program changed
//	reload*.go    apply a changed configuration, and tell the operator what became of it
//	witnesses.go  tells syncd and checkd which nodes are witnesses
//	addresses*.go change the addresses while the share serves, and learn those of the others
//	notify.go     runs the programs of [notify]
//	trackers.go   passes the trackers' faults to the engine
//	systemd.go    feeds the watchdog, and shows the health in 'systemctl status'
//	router.go     passes a request to the shares that it is for
//	control.go    serves commands; status.go, explain.go and ownership.go serve queries
//	reports.go    exchanges the directors' reports, for the verdict; expected.go adds what should be there
//	verdict.go    gathers the verdict's input from the status and the reports
//	directors.go  passes requests on to other directors, and answers theirs
//
// # Where to add
//
//	a mode                       a constant and its properties in settings/mode.go;
//	                             mode_NAME.go, which newLANShare in mode_lan.go selects
//	a fault                      see package fault; start its detector in tasks.go, or in the mode's tasks
//	kernel state to repair       requiredKernelObjects in repair.go, or the mode's kernelObjects
//	a process-wide status field  api/status.go, and its text in api/screen.go;
//	                             fill it in process.addStatus
//	a share's status field       api/status.go; fill it in status.go
//	a metric                     api/metrics.go, from a field of the status
//	a route                      addRoutes in control.go; router.go if a waiting share has it too
//	a configuration key          see package settings; use it in running.go, and in
//	                             applyFuncByKey in reloadable.go if a reload can change it
package saru
