// Package flooding finds out by trial whether the LAN floods, for mode auto.
//
// In that mode every director judges frames to its own MAC and to the shared MAC, by the
// same buckets and lease. The trial only decides which of the two the master announces.
// So a change leaves no gap, and no wrong result has a packet accepted twice.
//
// Each director sends a sealed ballot to the shared MAC four times a second. The ballot
// says whether its sender receives the ballots of all others. The LAN floods when all
// directors have said so for three seconds.
//
// What must hold:
//
//   - In doubt the result is forward, which needs no flooding.
//   - A director that sends no ballots, as in mode forward, keeps all at forward.
//   - Failing clients overrule the ballots: a router may not flood what a switch does.
package flooding
