// Package netif keeps sockets on a network interface that may come late, lose its
// address, or be deleted and created again.
//
//	Spec --Locate--> Location --open--> sockets, kept by a Binding
//
// What must hold:
//
//   - Locating asks the kernel about one interface and never lists the others, unless the
//     interface is given by its network.
//   - If something is missing that may still come (interface, carrier, address, route), the
//     error is one of config.NotReadyf and names it.
//   - Sockets are opened again after every outage. The kernel drops the group
//     memberships of a deleted interface, and its successor may have the same index.
package netif
