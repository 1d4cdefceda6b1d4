// Package remote carries an operator's request from one director to another, such as
// 'saru drain d2'.
//
// One connection to the gossip port carries one request and its answer in a sealed stream.
// docs/internals/formats.md, "Requests between directors", has the frames.
//
// What must hold:
//
//   - Only a holder of the cluster's key is answered.
//   - A recorded request cannot be replayed: the stream's keys depend on the receiver's
//     random salt. It cannot be held back for longer than requestArrivalTimeout.
//   - A request that is diverted to another director, share or cluster is refused.
//   - Only the listed routes are served, so a request is never passed on.
//   - Time, size and the number of running commands are bounded. Package gossip bounds
//     the connections that have shown no key, and Server the others.
package remote
