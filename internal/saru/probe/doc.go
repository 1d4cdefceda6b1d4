// Package probe schedules the probes that directors send through each other, and
// judges their results. It has no sockets and no clock.
//
// A director sends TCP segments to the virtual addresses with source ports whose
// buckets are another director's. So they take the clients' whole path through
// that director: the switch, its interface, lease, firewall, IPVS, a real server,
// and the way back. There are two kinds of probes:
//
//	Handshake  a SYN to a virtual service: a real server accepts it
//	Touch      an ACK of no connection: the director itself resets it, and no real
//	           server and no entry in IPVS is concerned
//
// What must hold:
//
//   - a director is at fault only if nobody gets an answer through it, two
//     directors have tried where two could, and clients are answered through another
//     one at that time;
//   - so the directors at fault are never all, whichever of them fail, and whichever
//     of the ways between them;
//   - a real server puts no director at fault: not one that is dead, slow or starts
//     again, and not a service that has none. Only a director through which none is
//     reached in thirty handshakes, while they are through others, is at fault;
//   - neither does a lost packet: only several in a row, for two seconds;
//   - neither does the end of a failure of all, which some watchers notice first;
//   - silence at a closed port counts only if that port was answered before;
//   - a director that reports nothing counts for nobody and against nobody;
//   - a director takes its whole share back at most once a minute;
//   - a director sends at most MaxRate probes a second, however many others there are.
//
// # From answers to a verdict
//
//	answers ──Watcher.Done──► View of each director ──Report, to all──► Judge ──► Standing
//	        here                                                  everywhere, of itself
//
// Each director is watched by up to three others. A [Watcher] schedules the probes,
// and keeps a [View] of each director that it watches. Its [Report] goes to all
// directors. Each judges itself by the reports ([Judge]). [Standing] then gives it
// its whole share, none, or a few buckets for a trial.
//
// If two directors get no answer through each other, one of them may have lost the
// clients' LAN. That one hears nobody else there either, and the other does
// (Report.Reach). If that is not known, neither is at fault.
package probe
