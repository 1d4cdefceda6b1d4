// Package bgpconf writes the lines with which a routing daemon exports the addresses of mode
// routed. 'saru routes' prints them.
//
// What must hold:
//
//   - A snippet names no address and no peer, so that it fits every director and outlives
//     every change of saru.toml.
//   - A route of the last resort loses against a preferred route at any router. Its origin is
//     INCOMPLETE instead of IGP, which every router compares (RFC 4271, 9.1.2.2), with internal
//     peers too. It has the community GRACEFUL_SHUTDOWN (RFC 8326), and with an AS number a
//     longer path, which also outweighs a detour through other routers. Under OSPF it has the higher metric.
package bgpconf
