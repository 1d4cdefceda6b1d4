// Package track runs the trackers of [[track]], and turns their states into faults. A tracker
// checks a command, a process, a file, an interface or a port at an interval.
//
//	           first result         fall failures in a row
//	pending ─────────────────► passing ───────────────────► failing
//	   │                               ◄───────────────────    ▲
//	   │                                rise passes in a row   │
//	   └───────────────────────────────────────────────────────┘
//
// The first result counts at once, as in keepalived. A starting director waits for it.
//
// What must hold:
//
//   - Each tracker runs once in the process, however many shares it concerns.
//   - A tracker has at most one check under way. A check that hangs fails at each interval.
//   - A command that is refused, because another user can replace it, is reported and keeps its earlier result.
//     Without one it fails, but closes no director unless it asks for the primary.
//   - A reload does not disturb an unchanged tracker, and a changed one keeps its state.
//   - No text has a command's arguments or its output, which may hold secrets.
//   - Nothing here blocks the engine: the shares fetch the faults when they have changed.
//
// # Files
//
//	set.go        all trackers of the process: reloads, faults and status
//	follow.go     passes the faults to the engine of one share
//	state.go      rise and fall; no I/O
//	shared.go     a failure that the other directors have too
//	weight.go     what the trackers add to the priority
//	primary.go    passes the results of the tracker that finds the primary
//	database.go   what the sockets show of that database
//	record.go     the file with the primary's term
//	run.go        the interval and the timeout
//	command.go, process.go, file.go, interface.go, connect.go   the checks
//	sandbox.go    what systemd's sandbox hides from a check
package track
