// Package rekey changes the key on all nodes of a cluster, for "saru rekey".
//
// # What must hold
//
//   - At every moment, each key file and each daemon opens every key that another one seals with.
//     So a run may stop anywhere, and any daemon may restart meanwhile.
//   - A round begins only when every daemon of every node has shown the previous round's keys.
//   - The seed stays as it is, so no bucket moves.
//   - The new key travels once to each node, on the standard input of ssh. Only fingerprints
//     come back.
//
// A run remembers nothing. After an interruption the next one draws another key, and treats all
// that it finds as old keys. It could not do otherwise, since the files after the first round look
// exactly like those after the second.
//
// Two runs at once are harmless: they visit the nodes in the same order, and a node refuses a
// step unless its file is as that run has last seen it.
//
// rounds.go has the logic, without I/O. local.go takes one step on this machine, and ssh.go asks
// another machine to.
package rekey
