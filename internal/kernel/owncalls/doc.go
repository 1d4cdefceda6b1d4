// Package owncalls lets a director's own programs call its virtual services.
//
// IPVS schedules such a call like any other, but two things keep the answer away. The kernel gives
// a call of a local address that same address as its source, so the real server answers itself.
// And IPv4 drops a packet from a local address as a martian, unless the sysctl accept_local is set
// (fib_validate_source in net/ipv4/fib_frontend.c).
//
// routes.go gives the calls another source. guard.go drops what accept_local lets in besides
// answers. The caller sets that sysctl.
package owncalls
