// Package drain decides when a director that gives its clients away gets no more of their packets, and
// what the others conclude if it goes earlier. It serves the modes forward, spread and routed. There a drained
// director still handles what arrives, so a router that does not follow would stay hidden until the shutdown.
//
// What must hold:
//
//   - A drain or a stop succeeds only when no client's packet has arrived for a moment.
//   - Every wait is bounded.
//   - Neither the directors' own packets nor a single stray one raise an alarm.
//
// # Files
//
//	wait.go      when a drain is complete, or stuck; no I/O
//	flow.go      when packets that keep arriving are worth an alarm; no I/O
//	senders.go   which host sends them; no I/O
//	stranded.go  the clients of directors that have gone; no I/O
//	arrivals.go  sees the clients' packets on a LAN. Mode routed has package meter for that
package drain
