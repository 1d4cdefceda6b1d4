// Package keepalived compares saru with keepalived. Its tests run the same file and the
// same events on two sites:
//
//	c1 ── eth0 10.9.0.0/24 ── d1, d2 ── eth1 10.9.1.0/24 ── r1
//
// On one site each director runs keepalived with its own file. On the other, both run saru
// with what "saru init --from" writes from both files. After each event, the sites must agree on:
//
//   - who answers each address, when c1, r1, d1 or d2 calls it;
//   - the addresses, labels, routes and rules of each director;
//   - the role scripts that each director started last, and in some cases all of them in order.
//
// What must hold:
//
//   - keepalived is the only source of expected values. A step says no more than whether
//     keepalived moves an address, so that a case cannot pass because its event did nothing.
//   - No step of these cases judges speed. It waits until the sites agree and have been steady for a while.
//   - The sites may differ only where a note of "saru init" says so.
//
// TestCostOfRandomEvents compares what happens on the way to that state. Each seed gives one
// event (incidents_test.go), which gets two new sites with a router:
//
//	c3 ── 10.8.0.0/24 ── c2, the default router ── 10.9.0.0/24 ── c1, d1, d2
//
// c1 and c3 send requests at a fixed rate (requests_test.go), and the role scripts keep a
// journal. cost_test.go runs an event, and judge_test.go has the rules and the table. Chance must
// not tell the sites apart: both get the event at the same moment, with the same pauses of the
// daemon, and a lossy link loses the same requests.
//
// TestHealthyPairDoesNothing runs the events of package ambient on such sites. There saru has the files
// of a new cluster in mode single, forward or spread, and the clients also keep connections (pool_test.go).
// ambient_setup_test.go has the variants of those files, one with a witness. ambient_meter_test.go runs
// an event, and ambient_judge_test.go has the rules and the table.
//
// The flag -keepalived.twice runs keepalived in saru's place, which tests the cases themselves.
//
// # When saru fails the comparison
//
// In TestCostOfRandomEvents saru fails if a client loses over 20 requests, or one second, more than under
// keepalived, or if a director runs more scripts for MASTER. If the owner has really failed, each director
// may run one more, for a failover and a failback. The flags -cost.events 200 and -cost.list 7,31 choose
// other seeds.
//
// In TestHealthyPairDoesNothing saru also fails if a kept connection ends, the owner runs a script or
// clients move, and none of that happens under keepalived. It fails too if its health is 2 without an
// outage. ambient_judge_test.go gives the exceptions and their reasons.
//
//	make test-ambient KINDS=switch,allow-list EVENTS=12  only the kinds that begin with these words
//	make test-ambient MODE=spread EVENTS=45              only this mode
//	make test-ambient LIST=7,31 BIN=/usr/sbin            these seeds again, with the saru in that folder
//
// In both tests saru's site must become quiet after the repair, and have one master. An event during which
// the machine stalled runs again. The third attempt counts in any case, and the output lists all repeats.
package keepalived
