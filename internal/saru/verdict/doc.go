// Package verdict decides whether the cluster is healthy. It has no I/O and no clock.
//
// The status, 'saru health', the console, the metrics and the alert rules all show one
// [Verdict]. Every director computes it, from the same inputs:
//
//	table of faults ─┐
//	settings ────────┼─► Report ──to all directors──┐
//	Roster ──────────┘                              ├─► Decide ──► Combine ──► Verdict
//	heartbeats and probes ──────────────────────────┘   a share    all shares
//
// The comment of package fault follows a fault along this path, file by file.
//
// What must hold:
//
//   - The level is Healthy only if there is no [Problem]. A director that is expected and not
//     heard is a problem, and so is one whose report is unknown.
//   - The level is NotServed only if clients are known to fail. So the fault of a director that has no
//     clients only degrades the cluster, and so do clients that a missing director may serve.
//   - Directors that hear each other come to the same level.
//   - One failure is one problem, however many directors and shares report it.
//   - A report is bounded, and its texts are printable, whatever its sender put into it.
//
// # Files
//
//	verdict.go      the result
//	report.go       what a director tells the others about itself
//	inbox.go        the reports of the others, and which of them must be fetched
//	roster.go       which nodes are expected and missing
//	decide.go       the verdict on one share, and on all
//	clients.go      the problems that leave clients unserved, and the summary: "2 of 3 directors serve"
//	unheard.go      whether a missing director may be serving
//	directors.go    the problems of single directors, such as a missing one
//	primary.go      a share that follows a database's primary, and finds none or several
//	routes.go       which directors may get packets, in mode routed
//	misdirected.go  the packets that still come to a director that has given its clients away
//	hosts.go        other hosts that claim an address, or run with another key
//	differences.go  compares the directors' daemons, and the settings that reports/settings.go lists
//	recent.go       the changes that are still under way, and so are no fault yet
//	causes.go       the problems that only follow from others; daemons.go has those of the daemons
//
// In mode single, failed probes of a named port give "not served" even if the share stays with its
// owner because no client's packet arrives.
//
// # Packages below
//
//	changes   one line for each thing that happened, from the directors' events
//	faultlog  an event for the beginning and the end of each director's faults
//	reports   exchanges the directors' reports
package verdict
