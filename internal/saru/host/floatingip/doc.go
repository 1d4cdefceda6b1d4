// Package floatingip gives the owner of a share its addresses, routes and rules, and takes them
// away again. It serves share.local = "owner".
//
//	the filter admits buckets, or none ──► Keeper.SetOwner ─┐
//	once a second, and after a reload ───► Keeper.Run ──────┴─► Registry.set ──► state file, kernel
//
// What must hold:
//
//   - The addresses are no fence. A director that hangs or is killed keeps them, and the lease
//     in the filter keeps its clients out.
//   - A new owner has everything before it announces the addresses or runs a script.
//   - A former owner keeps everything while it accepts packets of its connections, and a firewall's
//     reload takes nothing away.
//   - Only what saru has added is removed. Each entry is written to the state file first, so the
//     next start removes what a crash has left. If the file is lost, RemoveUnrecorded goes by
//     the mark that the entries have in the kernel.
//   - What a killed keepalived has left counts as added by saru: see leftovers.go.
//   - An own address that comes back becomes the primary one again: see Registry.AddAgain.
//   - An entry that two shares list stays until neither needs it.
package floatingip
