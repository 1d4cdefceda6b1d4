// Package shortage finds out what this machine has run out of, and names the remedy.
//
// Linux drops a packet without an error if its neighbour table or its connection tracking is
// full, so a health check only sees a timeout. This package asks the kernel for evidence
// afterwards. It is meant for checks that failed, and does no work between calls. Evidence
// that cannot be read counts as no shortage.
package shortage
