// Package writer brings IPVS to the table that package health computes. It is the only
// part of checkd that changes the kernel.
//
// Package health decides which servers get no clients. Weight 0 does not always achieve that,
// so this package chooses between weight 0 and deletion (see rules.go).
//
// What must hold:
//
//   - A server without a weight gets no clients, and no client is refused because of it.
//     That needs the sysctls in host.go. Flows stay only with a server that works, and with a failed
//     primary: KeepsClients reports that.
//   - A server of weight 0 keeps its open connections, and a deleted one loses them.
//   - Equal tables hash clients alike, whatever the kernel held before. Under sh with the flag
//     sh-fallback, or after a backup was in use, that begins when the servers that must go have
//     finished their connections.
//   - Services and servers change in place, because connections hang on them. The exception
//     is a server of sh, dh or mh, which is deleted and added again at once to put it in
//     its place. It keeps its connections and templates.
//   - Only the services that the caller names are touched. The sysctls act on all services.
//   - A table that is already right causes no change, except that a Writer sets a server of
//     weight 0 under mh once: the kernel does not reveal the weight that mh remembers. It also
//     sets a server again for some minutes after a change to direct routing (see method.go).
//   - Within a service, weights rise before others fall, so it is never empty by accident. Servers
//     that a reload replaces stay in use until their successors are checked.
//     With one primary it is the other way round, and a server that must go loses its connections.
//   - A server under NAT gets its first weight only when saru divides the answers from its port.
//   - A working server that must go keeps its connections for up to MaxLeavingTime, where weight 0
//     keeps new clients away and refuses none. Connections on other directors count too.
//   - A change that the kernel refuses holds up no other.
package writer
