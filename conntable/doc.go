// Package conntable is the mirror: a table of every connection that any director of
// the cluster knows. Versions decide between two records of one connection.
//
// What must hold:
//
//   - Older state never overwrites newer state. Each record has a Version: a hybrid
//     logical clock, with ties broken by node. The highest version of a key wins,
//     in whatever order and however often records arrive. So merging is
//     commutative, associative and idempotent.
//   - A deleted entry stays as a tombstone until its old deadline, so a peer that
//     missed the deletion cannot bring it back. A record past its own deadline is
//     refused. The deleting node sets the tombstone's Timeout so that version plus
//     timeout is that deadline.
//   - The table is bounded. At the limit a new key evicts a less important entry
//     of its shard, or is refused. Both cases are counted. Tombstones and closed
//     connections give way first, then handshakes, then UDP flows, and established
//     connections and templates last. Among equals, the one that expires first
//     gives way. Known keys are still updated.
//   - A timer wheel finds expired entries; expiry never scans the table. No lock is
//     held for more than a few hundred entries.
//   - Only growth and rare data allocate.
//
// Deadlines are kept on the local monotonic clock and are sent as remaining time.
// So they do not depend on the directors' wall clocks.
//
// # Memory
//
// An IPv4 connection or tombstone takes 48 bytes for its entry and 8 for its two
// buckets. An IPv6 client takes 16 more. None of these holds a pointer. TestMemory
// measures the resident memory while a table grows: at most 58 bytes for each of a
// million entries.
//
// Entries and buckets lie in segments that never move (arena.go), and the hash
// index grows one bucket at a time (index.go). So growth never needs a second copy.
// Each shard interns the values that many connections share: services, real
// servers, and states with their flags and timeouts (intern.go). Rare data is
// stored outside the entries. Memory is kept for the next peak.
//
//	Batch   batch.go    many records at a time
//	shard   table.go    16 of them, by the key's slice; a lock each
//	 ├ index        index.go    key hash -> chain of entries
//	 ├ entries      arena.go    id -> entry (entry.go)
//	 ├ services, dests, attrs   id -> value (intern.go)
//	 ├ ipv6Clients  arena.go    id -> a client's IPv6 address
//	 ├ extraFieldsByID          sequence numbers, persistence data
//	 ├ wheels       wheel.go    second -> entries to check (expire.go, evict.go, endmarker.go)
//	 └ digests      digest.go   digests of 64 slices, and their changes to come
//
// record.go and version.go define what is stored. queue.go hands changed entries to
// their readers, and walk.go lists all entries.
//
// # Digests at a horizon
//
// Two tables that change ten thousand times a second are never equal at the present
// moment. So they are compared as of a horizon H some seconds ago, whose updates
// have all arrived. Under load the comparison needs all three of these rules:
//
//   - A slice's digest at H covers each key's newest record up to H, even if a
//     later record has replaced it. Later records, which only one table may have
//     yet, are ignored.
//   - A record leaves the digest at its quantised deadline: a tick shortly before
//     the real deadline, computed from version and timeout. So it does not matter
//     when each node's wheel drops the entry, even at thousands of expiries a
//     second. A lost refresh is detected, because every announced refresh has its
//     own version. A suppressed refresh gets none (ApplyLocal, Extend).
//   - A state that was replaced before it was announced is in no digest
//     (shouldKeepUnannouncedVersion in table.go).
//
// The table computes past digests without keeping past records. Digests are XOR
// sums, and horizons fall on ticks of about one second of the version clock. The
// sums stand at some tick F. A record that enters at tick e and leaves at tick l is
// XORed into the slice's calendar at e and at l. If it replaces an older record,
// that one now leaves at e. A request for a horizon advances F and folds the
// calendar into the sums.
//
// So a change costs at most four XORs and a horizon a few thousand, whatever the
// table's size. A late record from before F goes into the sums at once, which
// repair relies on. The calendar is a timing wheel of seven levels, so deadlines of
// weeks cost no more than those of seconds. Each level in use takes 32 KB per
// shard.
//
// A difference at one horizon may be a slow update. A difference at three
// consecutive horizons needs a repair.
package conntable
