// Package wallclock lets a test declare that it needs real time.
//
// What must hold: test/cmd/suite retries no other test, and a declared one only
// if the machine stalled while it ran. Fixtures that start namespaces or daemons
// declare for the tests that use them. A test in virtual time never declares.
package wallclock

import "testing"

// Attr is the key of the declaration in the output of "go test -json".
const Attr = "wallclock"

// Need declares that a stalled machine can fail the test. The reason is one line.
func Need(t testing.TB, reason string) {
	if t, ok := t.(*testing.T); ok { // benchmarks share fixtures, and are not retried
		t.Attr(Attr, reason)
	}
}
