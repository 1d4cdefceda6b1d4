// Package checkd is the daemon that keeps virtual services and their healthy real
// servers in IPVS. Each director runs every check. This is a verdict's way:
//
//	checker.Scheduler      runs the probe once in each interval
//	  │ result             passed, failed, or inconclusive, which never counts
//	health.Tracker         counts fall or rise results in a row
//	  │ finding
//	core: poll ◀────────▶  the other directors answer with their latest results
//	  │ verdict            if most agree; a director that is outvoted misses the server
//	core: record ◀──────▶  all directors keep the same version, as of drains and loads
//	  │ health.State
//	health.Service.GuardedEntry applies orders, weights, quorum and fallback, and limits lone verdicts
//	  │ table ──────────▶  alerts, status
//	keeper, writer         send the differences to the kernel, and audit it
//	  ▼
//	IPVS
//
// Package cluster holds the core and its sockets. The reloader gives it the configuration,
// and the control socket and maintenance_dir give it orders.
//
// What must hold:
//
//   - A start adopts the kernel's table, and a stop leaves it.
//   - Only configured services change. A service is deleted only if this daemon, or an
//     earlier run of it, had it in its configuration.
//   - A configuration takes effect whole or not at all. After a refused one the old
//     one stays in force, and the status names the error.
//   - A verdict never waits for a configuration file, a name server or an alert.
package checkd
