// Package checker runs the probes of package health: once with Run, or again and
// again with a Scheduler. It produces results and leaves verdicts to health.Tracker.
//
// What must hold:
//
//   - A run ends at its timeout, whatever the server does, and leaves no socket and no
//     member of a program's process group behind. Only a late Scheduler extends the timeout.
//   - No run waits for another. Only programs queue, and those that hung the last time
//     get at most half of the places.
//   - A run connects only to its target's address. It resolves no name, and follows no
//     redirect, referral or FTP reply to another host.
//   - Each run makes a new connection: a kept one would hide a dead listener.
//   - A fault of this machine, such as a lack of file descriptors, is Inconclusive. So is a
//     timeout that a full table of the kernel or a late process explains, but no refusal.
//     A run that passes pays nothing for that: the evidence is read after a failure.
//   - A cause is one short line of printable text without the check's secrets.
package checker
