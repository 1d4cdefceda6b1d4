// Package control is a daemon's local control interface: HTTP with JSON over a Unix
// socket.
//
// What must hold: only root and the daemon's own user reach the socket (mode
// 0600); a second daemon never takes the socket of a living one; the socket
// is gone after a clean stop.
package control
