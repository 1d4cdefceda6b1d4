// Package cli has the common parts of the daemons' command lines: the flags, "run",
// "status" and "version", and the exit after an error.
//
// What must hold: an error is one line with the cure on standard error, and
// bad input ends with exit status 2 before anything was touched.
package cli
