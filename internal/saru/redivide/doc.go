// Package redivide changes a share's division when the services in IPVS require it.
//
// It loads the next division into the kernel. The protocol then switches all directors over
// while they serve (membership/division.go).
//
//	read the services, derive a shape            wanted.go
//	prepare it, adopt it after the switch        redivide.go
//	beside an older node: close, replace, rejoin closing.go
//
// What must hold:
//
//   - The division changes only when all directors want the same one.
//   - The kernel's divisions are never replaced while the protocol may switch between them.
//   - A real server that fails or returns changes no division, and neither does an empty IPVS.
package redivide
