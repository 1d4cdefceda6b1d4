// Package core lets directors share the results of their health checks and arrive at one
// IPVS table. It does no I/O, reads no clock and starts no goroutine.
//
//	results ── polls, dampers ──┐            ┌── table
//	the operator's orders ──────┼── records ─┤
//	peers' datagrams ───────────┘            └── datagrams: at once, and as repair
//
// Directors that hear each other and use the same configuration form a group. Each of them
// runs every check. Everything that their tables have in common is a record, and of two
// versions of a record all directors keep the same one.
//
// # From a result to the table
//
//	a run ends                            verdicts.go  ReportResult, updateLocalStatus
//	the finding differs from the verdict  polls.go     openPollIfNeeded, sendPollQuestions
//	a peer gives its latest result        polls.go     answerPollQuestion
//	the outcome is certain                polls.go     handlePollAnswer, tallyPoll
//	the finding becomes the verdict       verdicts.go  decideVerdict
//	all directors get the record          records.go   publishRecord, mergeRecord
//	the verdict takes effect              verdicts.go  applyVerdict, adoptVerdict
//	the service's entry is computed       table.go     recomputeEntries
//
// # Other files
//
//	core.go         the Core and its Tick
//	peers.go        heartbeats, and sending and receiving datagrams
//	group.go        the group, its voters, and who writes a shared value
//	configure.go    reloads that the directors make together
//	identity.go     digests of configurations, and shared IDs of checks
//	store.go        the records under their checksums
//	orders.go       drains and forced verdicts
//	maintenance.go  drains by files in maintenance_dir
//	primary.go      the server that has the clients of a service with one primary
//	loads.go        loads that agents and programs report
//	endpoints.go    addresses of DNS names
//	notes.go        alerts that were sent, and the starts of slow starts
//	unverified.go   runs that keep their secret from a server that they cannot verify
//	missed.go       checks that fail on this director alone
//	unreachable.go  the quick proof that this director alone reaches no server
//	yielding.go     when a majority that may have lost all servers yields to a pass
//	isolation.go    the guard of a director that may have lost its network
//	connections.go  counting a drained server's connections on the peers
//	leaving.go      servers that are not configured, and still have connections
//	status.go       events, counters, status and problems
//	wire.go         the datagrams; wire_parse.go parses them
//
// # What must hold
//
//   - A verdict changes by a vote of the group. A minority of the voters fails no server.
//     A director that loses all servers at once yields to any pass that rests on a reply.
//     A verdict that nobody could confirm is lone, and health.Service.GuardedEntry limits
//     its effect.
//   - Tables differ only by facts about one director: its local checks, and the checks
//     that it misses.
//   - A director without a group fails no server before something else has answered it,
//     except a primary. Its failures never overrule the verdicts of directors that it meets
//     later. Those of a group do only where the check does not pass.
//   - Times travel as ages. Wall clocks only break ties between concurrent versions.
//   - A datagram counts only if it echoes a recent stamp of this run.
//   - The configuration or a constant bounds every queue and map.
package core
