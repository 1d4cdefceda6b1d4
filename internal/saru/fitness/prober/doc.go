// Package prober probes the other directors as a client would. It gives this director's
// share away when the probes of the others find this director at fault. Package proberules has
// the rules, and this package has the sockets and the clock.
//
// What must hold:
//
//   - A director reduces only its own share.
//   - A probe counts only if its bucket stayed with the probed director.
//   - A packet counts as a reply only if it has the probe's sequence number.
//   - A probe leaves no persistence template in IPVS. A reset follows each SYN, so no real
//     server keeps a half-open connection.
//   - Probes take no client's place: a service with a limit of connections gets none, and an
//     accepted probe is no active connection in IPVS.
//   - The probes' sockets are open only while a reply is awaited. So they cost clients'
//     packets nothing in between, and a recreated interface needs no care.
//   - Known causes explain a fault, and overload excuses one. They never decide one.
//
// # From a probe to a smaller share
//
//	note each director's buckets         probing.go   sampleBuckets
//	list the services to probe           targets.go   selectTargets
//	pick a source port                   path.go      requestFor
//	send the probes, read the replies    probing.go   sendDueProbes
//	                                     send.go      Send
//	exchange results by gossip           reports.go   exchangeReports
//	or in frames, where gossip fails     frames.go    exchange
//	assess every director                assess.go    assessAllDirectors
//	show the result, with known causes   status.go    updateStatuses
//	report this director's fault         active.go    updateAllowance
//
// blocked.go lets answered clients outrank failed probes, and idle.go lets idle ones lower the alarm.
// notes.go tells the other directors of both.
//
// router.go decides which reports count on the path through the router. servicefaults.go reports
// the services that fail while others work, and interface.go a wrong share.interface.
//
// listener.go compares the listeners of the directors' own servers, in all modes on a LAN.
//
// In mode single, single.go decides whether the owner tries a standby.
//
// In mode routed each director probes only itself: self.go, with the sockets of stack.go.
//
// forwarding.go has a check of its own: whether the master forwards this director's packets.
package prober
