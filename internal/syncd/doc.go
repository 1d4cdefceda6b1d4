// Package syncd is the daemon that mirrors IPVS connections between directors. It
// opens the parts below, runs them as tasks, reloads the configuration, and reports to
// systemd. Package engine follows a connection from kernel to kernel.
//
// # Parts
//
// A package imports only those in lower rows.
//
//	syncd                      start, reload, stop; "syncd check"
//	engine                     decides what to announce and what to inject
//	settings  deferral  trace  syncd.toml; holding first packets back; "syncd trace"
//	filter    view             the services to mirror; status, conns and metrics
//	kernel    queue            the sources of IPVS; entries that wait for a reader
//
// Only the tests of syncd and kernel need IPVS. The packages syncdtest and
// kernel/kerneltest hold fixtures.
//
// # Where to add
//
//	a column of "syncd conns"         view/conns.go
//	a drop reason of the tap          kernel/tap.go, malformed
//	a drop reason of legacy records   engine/legacy.go; count it in legacy_in.go
//	a figure in status and metrics    view; fill it in engine/status.go
//	a configuration key               settings; use it in daemon.go
//	a source                          see package kernel
//
// The drop reasons of syncproto/peer appear in status and metrics by themselves.
//
// # What must hold
//
//   - The control socket is opened first: its owner is the only syncd here.
//   - The kernel is opened last, so bad input never changes it.
//   - Mirroring starts only when the network is there (waiting.go).
//   - An invalid configuration changes nothing at a reload.
package syncd
