// Package tcpconns lists the TCP connections that other hosts have with this machine.
//
//	sockets.go     those with a socket in this network namespace
//	translated.go  those whose destination is translated, as for a container's published port
//	port.go        whether there is one with a certain port
//	listeners.go   whether a server listens for a virtual address, by TCP or UDP
//
// What must hold:
//
//   - The memory does not grow with the number of connections.
//   - A connection is listed for as long as it needs the other host's packets to deliver data.
package tcpconns
