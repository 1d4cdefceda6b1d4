// Package lanwatch detects faults of the LAN, and names them for the operator.
//
// What must hold:
//
//   - A detector moves no share. A claim of a VIP can only delay a start.
//
//   - A fault is logged when it begins, not at every check.
//
//   - Other hosts cannot make any list grow without bound.
//
//     arp.go       the master does not answer ARP requests or solicitations
//     flooding.go  the switch does not flood frames for the shared MAC
//     storm.go     the switch limits flooded traffic
//     claims.go    another host answers for a VIP
package lanwatch
