// Package push is 'saru push'. It gives this director's files to the other directors over ssh, and
// makes all daemons apply them.
//
// The command runs 'saru push --receive' on each director, once for each step, and takes the same
// steps on its own machine:
//
//	validate  compare and validate the files; any failure ends the push, and nothing has changed
//	write     replace the files, first on directors that do not run yet, and check those for a start
//	reload    reload the daemons that run
//	start     with --start, start the others
//
// All directors have the files before any reloads, because the checkds then switch together. A new
// director starts right after the reloads: earlier the others would not accept it as a peer or a
// voter, and until then they miss it.
//
// What must hold:
//
//   - The configuration never travels by the cluster's own protocols, since it names programs that
//     run as root.
//   - A push never changes the key of a director that has one, nor a witness's file.
//   - Without --force a push does not undo another one that its source has missed. So of two pushes
//     at the same time at least one fails, unless they bring the same files.
//   - Every failure says which directors have which files.
//   - A receiver ignores fields that it does not know, and refuses a step that it does not know.
package push
