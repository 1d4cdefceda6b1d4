// Package push is 'saru push'. It gives this director's files to the other directors over ssh, makes
// their daemons apply them, and takes the change back if it does harm.
//
// The command runs 'saru push --receive' on each director, once for each step, and takes the same
// steps on its own machine:
//
//	validate  compare and validate the files; any failure ends the push, and nothing has changed
//	write     replace the files, first on directors that do not run yet, and check those for a start
//	reload    reload the daemons that run
//	start     with --start, start the others
//	observe   report the verdict, the trackers and the real servers
//	restore   put the previous files back
//
// Running directors change in waves, and each wave is judged before the next. All of a wave have the
// files before any reloads, because their checkds then switch together. A new director starts right
// after the last reload: earlier the others would not accept it, and until then they miss it.
//
// What must hold:
//
//   - The configuration never travels by the cluster's own protocols, since it names programs that
//     run as root.
//   - The key travels only in the write to a director that has none. A witness's file stays.
//   - Without --force a push replaces neither a push that its source has missed, nor another
//     director's own edit.
//   - Only what has become worse counts against a change, so a push can repair a cluster.
//   - Only failures count: a fact about a director, the operator's own checks, or a named service that
//     is known to fail. Other warnings do not, and neither does what the edit cannot affect.
//   - An undo keeps the operator's edit, and every failure says which directors have which files.
//   - A receiver ignores fields that it does not know, and refuses a step that it does not know.
//
// These files decide, without I/O:
//
//	difference.go  the settings that change, without secrets
//	waves.go       which directors change when
//	reach.go       what the edit can affect
//	judge.go       whether a director or its clients are worse off
//
// These act:
//
//	push.go, source.go       the command, up to the validation; removal.go guards cluster.join
//	addresses.go             warns before a virtual address with clients is removed
//	rollout.go, undo.go      the waves, and the way back; resume.go keeps that beyond a kill
//	protocol.go, ask.go      requests to a director; older.go has those to 0.3.0
//	receive.go, keys.go      a director's steps; daemons.go asks its daemons
//	history.go               the digests of what was pushed
//	report.go, journal.go    the output, and its copy for a lost terminal
package push
