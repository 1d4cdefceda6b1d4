// Package differential compares saru with keepalived. Its tests run the same file and the
// same events on two sites:
//
//	c1 ── eth0 10.9.0.0/24 ── d1, d2 ── eth1 10.9.1.0/24 ── r1
//
// On one site each director runs keepalived with its own file. On the other, both run saru
// with what "saru init --from" writes from d1's file. After each event, the sites must agree on:
//
//   - who answers each address, when c1, r1, d1 or d2 calls it;
//   - the addresses, labels, routes and rules of each director;
//   - the role scripts that each director ran last, and in some cases all of them in order.
//
// What must hold:
//
//   - keepalived is the only source of expected values. A step says no more than whether
//     keepalived moves an address, so that a case cannot pass because its event did nothing.
//   - No step judges speed. It waits until the sites agree and have been steady for a while.
//   - The sites may differ only where a note of "saru init" says so.
//
// The flag -keepalived.twice runs keepalived in saru's place, which tests the cases themselves.
package differential
