// Package prober sends the probes that package probe schedules, as a client's router
// would, and reads the answers.
//
// What must hold:
//
//   - A packet counts as an answer only if it has the probe's sequence number.
//   - A reset follows each SYN, so no real server keeps a half-open connection.
//   - Sockets are open only while an answer is awaited. So they cost clients' packets
//     nothing in between, and a recreated interface needs no care.
//
// The answers come to this director's own address from a virtual address, which is
// its own, too. Its IP layer drops them for that, so they are read from a packet
// socket.
package prober
