// Package scale measures a pair of directors by the size of their connection table, from nearly
// empty to a million entries. "make bench-scale" runs it in a guest with a counted clock.
//
// The directors run all three daemons with the files of 'saru init', of this tree or of a
// release. The kernel's own sync and keepalived stand beside them.
// docs/internals/benchmarks.md explains each row.
package scale
