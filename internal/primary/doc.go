// Package primary decides whether a director may have a share that follows a database's primary.
// It has no I/O and no clock.
//
// A tracker with primary = true normally passes on one director. Each director announces its [State]:
//
//	           the tracker passes            the owner's tracker passes too
//	Standby ───────────────────────► Primary ──────────────────────────────► Second
//	   ▲                                │    ◄──────────────────────────────    │
//	   │                                │              saru move                │
//	   └────────────────────────────────┴───────────────────────────────────────┘
//	                            the tracker fails
//
// What must hold:
//
//   - Only a Primary has the share.
//   - Of two in that state, the one that has the share keeps it. If neither has it, neither gets it,
//     because nothing says whose data is newer.
//   - A switchover makes no Second, however late the old primary's tracker notices it. Only a check
//     that began after this director's tracker had passed shows that there are two primaries.
//   - A Second stays one when the owner stops or dies, since its data lacks what the owner has stored.
package primary
