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
//	table, writer          send the differences to the kernel, and audit it
//	  ▼
//	IPVS
//
// A result enters in the callback that runParts gives to the Scheduler. The comment of package
// cluster/core names the functions from there to the table, and WriteChanges in package
// table takes the table to the kernel.
//
// # Folders
//
// This package only makes the parts and runs them, in daemon.go. A folder imports only those that are
// listed after it, except that commands calls this package. First come the ways in:
//
//	commands/     the command line
//	routes/       the control socket
//	status/       "checkd status" and "checkd explain", the metrics, and saru's summary
//
// Then what changes the servers of a running daemon:
//
//	reload/       reads the configuration at the start, and replaces it
//	discovery/    follows the servers that come from DNS
//	maintenance/  drains by files in maintenance_dir
//
// Then the way of a verdict, from its end:
//
//	alert/        mail and programs
//	table/        keeps the cluster's table in the kernel, and audits it
//	state/        what a run leaves for the next
//	events/       "checkd events"
//	results/      the last results of the checks, and what they lacked
//	preflight/    does the configuration fit this machine? "checkd check"
//	writer/       one service of the table into IPVS
//	cluster/      votes and shared records in core, and their sockets
//
// Last, what all of them use:
//
//	loader/       the file formats, with a reader for each of ldirectord, keepalived and mon
//	settings/     checkd.toml, validated; active has the configuration in use
//	choice/       which server has the clients of a service with one primary
//	names/        lookups in DNS
//	api/          JSON and text of the control socket
//
// The exported packages health and health/checker compute the table from verdicts, and run the checks.
//
// # Where to add
//
//	a configuration key         settings/file.go; validate it in settings/build.go,
//	                            service.go or check.go; use it in apply in reload/reload.go
//	a key that changes a table  also health/config.go, and computeDigest in
//	                            cluster/core/identity.go, but only where the key is set
//	a key of one check type     its struct in health/protocols.go, with json:",omitzero"
//	a field of the status       api/status.go and api/text.go; fill it in status/status.go
//	a metric                    status/metrics.go, from the status
//	a route                     routes/routes.go and api/doc.go; its command in package commands
//
// A check type needs three places:
//
//	its parameters and Validate  a struct in health/protocols.go, or health.Plain for none
//	its key in [check.NAME]      a field of Check in settings/file.go
//	its dialogue                 a method of session in a file of health/checker, and a
//	                             case in compiledCheck.compileProtocol there; stream.go has
//	                             the helpers for protocols of text lines
//
// Five more places switch on the type. Their defaults suit a dialogue over TCP without
// secret files:
//
//	it does not use TCP             UsesTCP in internal/check/checkspec
//	it takes secrets from files     fillProtocol in internal/check/checkspec
//	it can use TLS                  TLSOf and MaySendSecretOverTLS there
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
