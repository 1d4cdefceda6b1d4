// Package redivide changes a share's division when the services in IPVS require it.
//
// What must hold:
//
//   - The division changes only when all directors want the same one.
//
//   - The share is closed while the kernel's table is replaced. It stays closed
//     while the result is unknown.
//
//   - A real server that fails or returns closes no share.
//
//     read the services, derive a shape   follow, wanted
//     gossip it, wait for the others      look
//     close, replace the table, rejoin    change
//     on failure reopen, and retry later  refuse
package redivide
