// Command suite runs tests side by side, natively and in the lab's guests. It
// prints each failure at once, and at the end where the time went.
//
//	suite 'native ./...' '6.1/single ./internal/syncd run=Module' '6.1 ./internal/syncd parts=2'
//
// Each argument is a step: a place, packages, and options. A place is "native",
// a guest's kernel, or a kernel and a value of SARU_LAB_ACCEL. The options run=
// and skip= are regular expressions for the names of top-level tests; parts=
// divides each package among that many processes or guests. Steps start in their
// order, so the longest belong first. Steps with alone=true run last, one job at
// a time.
//
// What must hold:
//
//   - A test runs once on each kernel, in the first step that selects it.
//   - Every selected test has a result. If a process dies, the test that was
//     running has failed, and the remaining tests run in a new process.
//   - Guests leave out only tests whose source calls synctest.Test. Such a test
//     fails natively if it skips or declares that it needs real time, so no test
//     of a kernel can hide among them.
//   - A failed test is retried only if it declared that it needs real time
//     (need.RealTime) and the machine stalled while it ran, or if the
//     emulator crashed its guest. It is retried alone, in the same place, and
//     the summary names it. No stall excuses a guest whose clock counts instructions.
//
// The exit status is 1 if a test or a build failed, or if no test ran.
package main
