// Package control is a daemon's local control interface: HTTP with JSON over a Unix
// socket. Its HTTP server also serves the metrics and the console.
//
// What must hold: only root and the daemon's own user reach the socket (mode
// 0600); a second daemon never takes the socket of a living one; the socket
// is gone after a clean stop. The end of a server's task cancels all requests, and no
// handler runs after Run has returned. Clients cannot use up the daemon's descriptors.
package control
