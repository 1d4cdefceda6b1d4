// Package checkd is the daemon that keeps virtual services and their healthy real
// servers in IPVS. Each director runs every check. This is the way of a verdict:
//
//	checker.Scheduler      runs the check once in each interval
//	  │ result             passed, failed, or inconclusive, which never counts
//	health.Tracker         counts fall or rise results in a row
//	  │ finding
//	core: poll ◀────────▶  the other directors answer with their latest results
//	  │ verdict            if most agree; a director that is outvoted misses the server
//	core: record ◀──────▶  all directors keep the same version, as of drains and loads
//	  │ health.State
//	health.Service         applies orders, weights, quorum and fallback; limits lone verdicts
//	  │ table ──────────▶  alerts, status
//	tableKeeper, writer    send the differences to the kernel, and audit it
//	  ▼
//	IPVS
//
// A result enters in the callback that Run gives to the Scheduler. The comment of package
// cluster/core names the functions from there to the table, and tableKeeper.writeChanges
// takes the table to the kernel.
//
// # Parts
//
// A package imports only those in lower rows.
//
//	commands                    the command line
//	checkd                      start, reload, stop; the control socket; "checkd check"
//	alert    cluster  loader    mail and programs; sockets and lock of the core; file formats
//	settings          writer    checkd.toml, validated; the table into IPVS
//	cluster/core  names  api    votes and shared records; DNS; JSON and text of the socket
//	choice                      which server has the clients of a service with one primary
//	health/checker              exported: runs the checks
//	health                      exported: the table from verdicts
//
// Package loader has a reader for each of ldirectord, keepalived and mon below it. The
// files of this package:
//
//	daemon.go       opens the parts, and runs them as tasks
//	keeper.go       writes each new table; audit.go repairs it
//	reload.go       replaces the configuration; source.go reads and watches its file
//	dns.go          follows the servers with resolve=; hosts.go watches the other names
//	maintenance.go  drains by files in maintenance_dir
//	state.go        what a run leaves for the next
//	incomplete.go   keeps a half-written file from changing the table
//	routes.go       the control socket; selection.go resolves its arguments
//	status.go       "checkd status"; metrics.go, orders.go, primary.go and shortages.go add to it
//	summary.go      what saru learns of the services and the daemon
//	explain.go      "checkd explain"; results.go and pathcheck.go add to it
//	events.go       "checkd events"
//	runonce.go      "checkd check --probe"; the rest of that command is in package preflight
//
// # Where to add
//
//	a configuration key         settings/file.go; validate it in settings/build.go,
//	                            service.go or check.go; use it in reloader.apply
//	a key that changes a table  also health/config.go, and computeDigest in
//	                            cluster/core/identity.go, but only where the key is set
//	a key of one check type     its struct in health/protocols.go, with json:",omitzero"
//	a field of the status       api/status.go and api/text.go; fill it in status.go
//	a metric                    metrics.go, from the status
//	a route                     routes.go and api/doc.go; its command in package commands
//
// A check type needs three places:
//
//	its parameters and Validate  a struct in health/protocols.go, or health.Plain for none
//	its key in [check.NAME]      a field of Check in settings/file.go
//	its dialogue                 a method of session in a file of health/checker, and a
//	                             case in compiledCheck.compileProtocol there; stream.go has
//	                             the helpers for protocols of text lines
//
// Four more places switch on the type. Their defaults suit a dialogue over TCP without
// secret files:
//
//	it does not use TCP             UsesTCP in internal/check/checkspec
//	it takes secrets from files     fillProtocol in internal/check/checkspec
//	it has a usual port             standardPortByCheckKind in settings/check.go
//	some of its keys need others    reportIneffectiveKeys in settings/effect.go
//
// If the client sends first, a case in clientSpeaksFirst in health/checker/compile.go saves a
// packet. Describe keys in packaging/checkd.toml, and check types in docs/checks-protocols.md.
// A test requires each check type there, and each of its keys also in packaging/checkd.toml.
//
// # What must hold
//
//   - A start adopts the kernel's table, and a stop leaves it.
//   - Only configured services change. A service is deleted only if this daemon, or an
//     earlier run of it, had it in its configuration.
//   - A configuration takes effect whole or not at all. After a refused one the old
//     one stays in force, and the status names the error.
//   - A verdict never waits for a configuration file, a name server or an alert.
package checkd
