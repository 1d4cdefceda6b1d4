// Package proberules schedules the probes that directors send through each other, and
// assesses their results. It has no sockets and no clock.
//
// A director sends TCP segments to the virtual addresses, from source ports that fall
// into another director's buckets. So the segments take the clients' whole path through
// that director: the switch, its interface, lease, firewall, IPVS, a real server, and
// the way back. There are two kinds of probes:
//
//	SYN  opens a connection to a virtual service, and a real server accepts it
//	ACK  belongs to no connection, so the director itself resets it; no real server
//	     and no entry in IPVS is involved
//
// What must hold:
//
//   - A director is at fault only if nobody gets a reply through it, two directors have
//     tried where two could, and a probe through another director has succeeded since
//     the first failure.
//   - So never are all directors at fault, whichever of them fail, and whichever of the
//     paths between them.
//   - A real server that is dead, slow or restarting puts no director at fault, and neither
//     do services without servers. A director is at fault if thirty SYNs through it, and
//     one for each service, reach no real server, while SYNs through other directors do.
//     That takes two seconds. While some real servers are known to be dead, it takes 150 SYNs.
//   - A single prober whose own address selects the real server finds no director at fault
//     for that server.
//   - A service counts as failing only by SYNs that failed while others through the same
//     director were accepted. It puts that director at fault only if it is answered through one
//     that fails no service.
//   - One lost packet puts no director at fault. It takes several in a row, for two seconds.
//   - When all directors recover from a common failure, some watchers notice that first.
//     That puts no director at fault.
//   - Silence at a closed port counts only if that port has replied before.
//   - A director that sends no reports counts neither for nor against any other.
//   - A director takes its whole share back at most once a minute.
//   - A director sends at most MaxProbesPerSecond probes a second on average, however many
//     peers it has. Bursts use at most MaxSavedProbes that it has saved. Both limits hold for
//     each path, and many shares raise them.
//
// # From replies to a smaller share
//
//	replies ──Scheduler.RecordOutcome──► View of each peer ──Report──► Assess ──► CircuitBreaker
//	         on the probing director                                   on the probed director
//
// Each director is watched by up to three others. A [Scheduler] schedules the probes,
// and keeps a [View] of each director that it watches. Its [Report] goes to all
// directors. Each director assesses itself by all reports ([Assess]). Its
// [CircuitBreaker] then allows it its whole share, none, or a few buckets for a trial.
//
// A report also states which services are answered, and which fail ([ServiceResults]).
//
// If two directors get no reply through each other, one of them may have lost the
// clients' LAN. That director hears no other host there either, while its peer does
// (Report.LANReach). If their reach is unknown, neither is at fault. That is needed only if
// a director receives and cannot send, or beside version 0.2.0. Otherwise directors do not probe
// each other across a split of the LAN.
//
// In mode single a [SingleModeBreaker] takes the place of the CircuitBreaker.
//
// Where the directors are the servers, a [ServerObserver] compares their listeners, which each
// director announces in a [Notice].
//
// constants.go has the times and counts that lead to a failover.
package proberules
