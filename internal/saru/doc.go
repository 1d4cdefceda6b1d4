// Package saru is the saru daemon of one director. It opens the parts in the folders below, connects
// them, runs them, and passes requests and reloads on to them.
//
// # Folders
//
// A folder imports only those that are listed after it. The doc.go of each lists its packages. Start
// with lease/engine, which follows a heartbeat from the tick to the lease.
//
//	preflight/   can saru start on this machine? 'saru check'
//	lanmode/     the modes on a LAN: flood, forward, spread and single
//	routedmode/  mode routed, in which routers divide the clients
//	mode/        what a mode must do, and what all modes have in common
//	fitness/     all that observes whether this director can serve clients
//	programs/    the operator's programs: trackers, notify scripts and resources
//	lease/       heartbeats, the lease, and who may join
//	host/        this machine: IPVS, addresses, ARP, syncd and checkd
//	api/         requests and answers: status, health, events and metrics
//	verdict/     is the whole cluster healthy, and why not?
//	fault/       the table of faults, and what each does to the director's clients
//	settings/    saru.toml, validated
//
// The packages gossip and eventlog, which checkd uses too, are in internal/daemon.
//
// # This package
//
//	process             signals, systemd, the trackers, the host.Machine
//	  share             one for each configured share: its accepted configuration and socket
//	    waitingShare    while the machine lacks an interface, an address or IPVS
//	    runningShare    the open parts and a mode.Mode, from a start to the next stop or restart
//
// Bad input is refused before the kernel is touched. A clean stop leaves nothing in the kernel, unless
// Options.KeepKernelState is set. These are the steps from start to stop:
//
//	check the machine, take the control sockets   process.go        Run, takeLocks
//	open the sockets, a closed filter, the VIPs   share_running.go  open
//	remove the leftovers of a crashed run         process.go        removeLeftoverKernelState
//	or wait for an interface, an address, IPVS    share_waiting.go  waitForPrerequisitesAndOpen
//	run the parts until the share is given away   share_tasks.go    run
//	close everything                              share_running.go  close
//	start again if an interface was recreated     share.go          restart
//
// While a share runs, control*.go pass requests on to its parts, reload*.go give them a changed
// configuration, and status*.go collect their state. Each share has a control socket, and a port for
// metrics. The first share has the configured ones, so its dispatcher answers for all shares.
//
// # Where to add
//
//	a mode                  see package mode
//	a fault                 see package fault; start its detector in share_tasks.go, or in the mode's Tasks
//	kernel state to repair  the mode's KernelObjects, or requiredKernelObjects in share_tasks.go
//	a status field          api/status.go, and its text in api/screen.go or api/table.go; fill it in
//	                        status.go, or in process.addStatus if it describes the whole process
//	a metric                api/metrics.go, from a field of the status
//	an HTTP route           addRoutes in control.go; control_dispatch.go if a waiting share has it too
//	a configuration key     see package settings; reload_apply.go if a reload can change it
package saru
