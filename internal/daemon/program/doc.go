// Package program runs an operator's program within bounds: a check, an alert or a
// notify script.
//
// What must hold:
//
//   - No shell reads the arguments or the environment.
//   - Root runs no file that another user can change or replace. That is checked at each start, for the
//     files that the command line and "#!" name (files.go, ownership.go). What a script calls is its own affair.
//   - The program does not inherit the daemon's environment, where NOTIFY_SOCKET
//     would let it speak to systemd for the daemon.
//   - It does not inherit the daemon's real-time class.
//   - Whatever its start waits for, the rest of the daemon goes on (see package spawn), and the
//     timeout applies. That holds on amd64 and arm64.
//   - At its timeout the program is killed with its session, and with its descendants
//     unless it may start daemons.
//   - A daemon that is process 1 reaps the orphans, and takes nobody's exit status.
//   - Its output takes bounded memory, and writing never blocks it.
package program
