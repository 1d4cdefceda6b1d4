// Package modes tests the active/active modes on a LAN, which are flood, forward and spread, and how
// they work with switches, ARP and IPv6 neighbour discovery.
package modes
