// Package netif keeps sockets on a network interface that may come late, lose its
// address, or be deleted and created again.
//
//	Want --Locate--> Place --open--> sockets, kept by a Binding
//
// What must hold:
//
//   - A look asks the kernel about one interface and never lists the others.
//   - Whatever may still come (interface, carrier, address, route) is a config.NotReadyf
//     error that names it.
//   - Sockets are opened again after every outage. The kernel drops the group
//     memberships of a deleted interface, and its successor may have the same index.
package netif
