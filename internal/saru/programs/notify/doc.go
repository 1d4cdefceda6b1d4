// Package notify runs the programs of [notify] when a share or the cluster changes.
//
// What must hold:
//
//   - The protocol never waits for a program. Changes come from the event log.
//   - At most three programs run for a share, one for each of the workers below, and up to
//     maxDetachedScripts that notify.detach_after has left running.
//   - However many changes were skipped, scripts and resources end in the latest role.
//   - Resources do not start while a living director claims them.
//   - A stopping director keeps its claim until its resources have stopped, or it gives up.
//
// From an event to a program:
//
//	changes.go    turns events into changes and a role; pure
//	notifier.go   follows the event log; a worker passes each change to notify.run
//	roles.go      a worker passes the role to keepalived's scripts
//	mail.go       a worker mails the role
//	resources.go  a worker starts and stops the resources, once no other director claims them
//	claim.go      announces this director's claim, and waits for the others' to end
//	status.go     interprets the "status" of a resource; pure
//	mark.go       remembers across a restart which resources may be running
//	launch.go     runs one program, and records its outcome
//	faults.go     reports failures to the table of faults
package notify
