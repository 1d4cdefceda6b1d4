// Package memlimit tells how much memory this process may use, so that default sizes can follow
// the machine.
package memlimit
