// Package core lets directors share the results of their health checks and arrive at one IPVS table.
// It does no I/O, reads no clock and starts no goroutine.
//
//	results ── polls, dampers ──┐            ┌── table
//	the operator's orders ──────┼── records ─┤
//	peers' datagrams ───────────┘            └── datagrams: at once, and as repair
//
// Directors that hear each other and use the same configuration form a group. Each of them
// runs every probe. Everything that their tables have in common is a record, and of two
// versions of a record all directors keep the same one.
//
// What must hold:
//
//   - A verdict changes by a vote of the group. A minority of the voters fails no server.
//     A verdict that nobody could confirm is lone, and health.Service.GuardedEntry limits its effect.
//   - Tables differ only by facts about one director: its local probes, and those that it misses.
//   - A director without a group fails no server before something else has answered it.
//     Its failures never overrule the verdicts of directors that it meets later.
//   - Times travel as ages. Wall clocks only break ties between concurrent versions.
//   - A datagram counts only if it echoes a recent stamp of this run.
//   - The configuration or a constant bounds every queue and map.
package core
