// Package ping pings the nodes of cluster.ping. A reply shows a director that its own
// network works.
//
// What must hold:
//
//   - Only a reply with the random token of one of the last two requests counts.
//   - A newly configured node counts as reached at first, so a reload moves no share.
package ping
