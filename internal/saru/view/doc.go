// Package view defines the answers of saru's control socket. It renders them as text,
// as a health check and as metrics. The daemon fills them in.
//
// What must hold:
//
//   - Released JSON fields and metric names stay.
//   - Text, health and metrics come from the same Status, so they agree.
//   - Nothing here asks the daemon or the kernel.
package view
