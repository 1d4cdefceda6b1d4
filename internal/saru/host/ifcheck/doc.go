// Package ifcheck finds a shared address whose packets arrive on another interface than the
// configured one. 'saru init', 'saru check' and the running daemon all judge by it.
//
// The configured interface is wrong for an address if all of this holds:
//
//   - None of its networks contains the address.
//   - A network of another interface does. An address in no local network is routed, and may
//     arrive anywhere.
//   - The two interfaces are on different LANs. A macvlan is on its parent's LAN, and so is a
//     second card on which the other interface answers ARP or neighbour discovery.
//
// It also finds the directors that are not on the interface's LAN at all.
package ifcheck
