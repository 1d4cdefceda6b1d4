// Command suite runs the tests of a make target side by side, natively and in the
// lab's guests. It prints each failure at once, and at the end where the time went.
//
//	suite -target test-kernels -kernels '6.1 7' -core-kernels 5.10 ./...
//
// It reads from each test's source what the test needs, and decides from that
// whether and where the target runs it: see package need. With -plan it only
// prints these decisions.
//
// What must hold:
//
//   - Every test belongs to a target. A test fails if it asks for a guest while it
//     runs and its source did not show that.
//   - A target runs a test at most once on each kernel.
//   - Every selected test has a result. If a process dies, the test that was
//     running has failed, and the remaining tests run in a new process.
//   - A failed test is retried only if it declared that it needs real time
//     (need.RealTime) and the machine stalled while it ran, or if the
//     emulator crashed its guest. It is retried alone, in the same place, and
//     the summary names it. No stall excuses a guest whose clock counts instructions.
//
// The exit status is 1 if a test or a build failed, or if no test ran.
package main
