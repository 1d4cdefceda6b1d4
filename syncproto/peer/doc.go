// Package peer is the protocol that mirrors connections between directors. Every
// node announces its own updates to all others, and repairs its own losses.
//
// What must hold:
//
//   - A message has no effect unless it opens with a key of the cluster.
//   - A lost datagram of records is noticed at the next one, or at a heartbeat at
//     most 250 ms later. The receiver requests it again. If the sender no longer
//     keeps it, the receiver pulls the table over TCP. Both are automatic.
//   - A joining node knows when it has every connection that the reachable peers
//     held when it joined.
//   - Every queue, ring and map has a limit. Each reason to discard a datagram has
//     a named counter (Drop).
//
// # The wire
//
// docs/internals/protocol.md has the rules, docs/internals/formats.md, section 3, the messages. The
// files, by subject:
//
//	message.go                  the common header; heartbeats, NACKs
//	records.go, batch.go        writing records, in groups
//	decode.go                   reading records
//	receive.go, gaps.go         each datagram that arrives; noticing lost ones
//	resend.go                   the datagrams kept to be resent; answering NACKs
//	timers.go                   heartbeats, NACKs, pulls
//	peers.go, catchup.go        a peer's state; waiting for all that it has sent
//	paths.go                    the size of datagrams, and who gets them by unicast
//	join.go, pull.go, serve.go  joining; fetching a peer's table over TCP
//	rejoin.go                   knowing when a node that was cut off has caught up
//	pullstate.go                the states of a pull, drawn
//	repair.go                   comparing digests, and fetching the differences
//	services.go, receipt.go     comparing the services; receipts
//	nameconflict.go             two nodes with one name
//	udp.go, sockets.go          the Transport of real networks
package peer
