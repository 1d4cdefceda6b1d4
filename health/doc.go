// Package health computes the IPVS table that follows from a configuration and
// from the health of its real servers. It does no I/O and reads no clock.
//
//	check results ── Tracker ── verdicts ─┐
//	load reports ─── Damper ─── loads ────┼── Config.Table ── Table
//	the operator ────────────── drains ───┘
//
// What must hold:
//
//   - The table is a function of Config, State and the time. Directors with equal
//     inputs have equal tables, and no weight is ever accumulated.
//   - A server with checks gets no traffic before its first verdict, unless the
//     kernel's table already gave it some.
//   - A server that is drained or forced down has weight 0, even if the service fails open
//     or the server is its fallback.
//   - Every configured service is in every table. No LVS-NAT server is Absent: saru divides
//     the answers by these servers' ports. The exception is a service with one primary, which
//     has at most one server in the table.
//   - A row of weight 0 is meant to get no new clients. Where weight 0 does not achieve that
//     in IPVS, checkd deletes the server even if the row is not Absent.
//   - Load and slow start never take a server below a tenth of its weight.
package health
