package syncdtest

import (
	"cmp"
	"os"
)

// Source is kernel.source for tests that hold for any source: make's SOURCE, or else
// the users' default.
func Source() string { return cmp.Or(os.Getenv("SARU_TEST_SOURCE"), "auto") }
