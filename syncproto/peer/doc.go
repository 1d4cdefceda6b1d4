// Package peer is the protocol that mirrors connections between directors:
// every node sends its own news to all, everybody repairs what it missed.
//
// What must hold:
//
//   - Nothing is acted on that did not open with a key of the cluster.
//   - A datagram of records that was lost is noticed, by the next one or by a
//     heartbeat at most 250 ms later, and asked for again; what the sender no
//     longer keeps is pulled over TCP. Nobody has to ask for that.
//   - A joiner knows when it holds what all reachable peers held at the moment
//     of joining.
//   - Every queue, ring and map here has a limit, and each way a datagram can
//     be discarded has a counter with a name (Drop).
//
// # The wire
//
// docs/protocol.md has the rules, docs/formats.md, section 3, the messages. The
// files, by subject:
//
//	message.go, cursor.go       what all messages begin with; heartbeats, NACKs
//	records.go, batch.go        writing records, in groups (version 1: records1.go)
//	decode.go                   reading records
//	receive.go, gaps.go         each datagram that arrives; noticing lost ones
//	ring.go                     the datagrams kept to be resent
//	pace.go                     what is due by time: heartbeats, NACKs, pulls
//	peers.go, catchup.go        a peer's state; waiting for all that it has sent
//	paths.go                    the size of datagrams, and who gets them by unicast
//	join.go, pull.go, serve.go  joining; fetching a peer's table over TCP
//	repair.go                   comparing digests, and fetching what differs
//	services.go, receipt.go     comparing the services; receipts
package peer
