// Package primary decides whether a director may have a share that follows a database's primary.
// It has no I/O and no clock.
//
// A tracker with primary = true normally passes on one director. When it passes on two, stored facts
// decide: each director keeps a [Record] on disk, with the highest term that it has heard of and with
// its own [Role]. The term rises whenever the share passes to another director.
//
//	       passes, and no term exists
//	New ───────────────────────────────► Holder ◄──────────────────┐
//	 │                                    │  ▲                     │ is promoted, and
//	 │ hears of a term    a higher or an  │  │ saru move, or the   │ no other director
//	 │                    equal term      ▼  │ holder's demotion   │ is a primary
//	 └─────────────────────────────────► Outdated ◄──────────── Replica
//	                                      │   restarts as a primary, ▲
//	                                      │   or passes beside the   │
//	                                      │   holder                 │
//	                                      └──────────────────────────┘
//	                                      replicates beside the holder
//
// A check cannot tell a replica from a database that is down, nor a promotion from a restart. The
// database's listening socket can, so each [Result] names the [Run] of the database that it has seen.
//
// What must hold:
//
//   - Only the holder of the highest known term has the share, and only while its tracker passes.
//   - A director stores a new term before it serves in that term.
//   - Of two holders of one term, neither serves, because nothing says whose data is newer.
//   - A switchover makes no director Outdated, however late the old primary's tracker notices it. Only a
//     check that began after this director's tracker had passed shows that there are two primaries.
//   - An Outdated director stays so when the holder stops or dies, and when it reboots itself.
//   - A holder whose database has restarted, or that has been cut off without the share, first hears the
//     directors that it heard before, since one of them may have been promoted meanwhile.
//
// Term 0 belongs to a director that has served before it met another one with a record. It thus loses
// against every established pair, as a machine with a new disk must.
package primary
