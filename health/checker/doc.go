// Package checker runs the checks of package health: once with Run, or again and
// again with a Scheduler. It produces results and leaves verdicts to health.Tracker.
//
// A check is compiled once, and each run is a session. compiledCheck.compileProtocol has a
// case for each type of check, which names the method of session that speaks the protocol.
//
// What must hold:
//
//   - A run ends at its timeout, whatever the server does, and leaves no socket and no
//     member of a program's process group behind. Only a Scheduler extends the timeout: while it
//     is late, and for a udp check that needs no reply after its host was unreachable.
//   - No run waits for another. Only programs queue, and those that hung the last time
//     get at most half of the slots.
//   - A run connects only to its target's address. It resolves no name, and follows no
//     redirect, referral or FTP reply to another host.
//   - Each run makes a new connection: a kept one would hide a dead listener.
//   - A fault of this machine, such as a lack of file descriptors, is Inconclusive. So is a
//     timeout that a full table of the kernel or a late process explains, but no refusal.
//     The evidence is read only after a failure, so it costs a passing run nothing.
//   - A check that asks for TLS gives its secret only to a verified server, unless it sets
//     verify = false. Without verify = true, any other server does not fail: see verify.go.
//   - A cause is one short line of printable text without the check's secrets.
//
// Redis has no type of its own. Its dialogue is written as tcp.steps in checkd.toml, which steps.go runs.
package checker
