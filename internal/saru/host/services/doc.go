// Package services reads the virtual services in IPVS. It derives how they require a
// share to be divided (DeriveSettings), and whether they can serve clients yet (Readiness). For mode routed it finds the services that
// need more than a mirrored table (CheckRoutedRules).
//
// A DivisionUpdater changes the share's division when the services require it. It loads the next
// division into the kernel. The protocol then switches all directors over while they serve
// (membership/division.go). If a node runs version 0.1.0, the DivisionUpdater closes the share,
// replaces the division and rejoins instead.
//
// A Reader lists the services once for all shares. Real servers cost one request for each service, so
// each detector uses a Lister of its own, and reads only the real servers that it needs.
//
// What must hold:
//
//   - DeriveSettings does no I/O. Its result does not depend on the order of the services,
//     so directors with the same services get the same shape. One exception is kept for
//     version 0.1.0: a persistent mark together with SIP with a netmask on a network's address.
//   - All flows of a client to a persistent, FTP or SIP service fall into one bucket.
//   - Under LVS-NAT both directions of a flow fall into one bucket, unless a netmask covers
//     all ports and IPVS does not name the real server's port (docs/services.md).
//   - With share.gather = "none" a service with a port of its own is divided alike whatever
//     other services there are. The exceptions: FTP and SIP follow their other ports, and
//     under LVS-NAT services that translate to one port follow each other.
//   - The division changes only when all directors want the same one.
//   - The kernel's divisions are never replaced while the protocol may switch between them.
//   - A real server that fails or returns changes no division, and neither does an empty IPVS.
package services
