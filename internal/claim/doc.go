// Package claim holds the four rules that keep two directors from accepting the same packets:
//
//  1. A director claims buckets in its heartbeats: all that its kernel may have open, and those that
//     it wants. See [Holder.RecordHeartbeat].
//  2. A voter promises a bucket to one director at a time, for longer than that director's lease. See
//     [Voter.Answer].
//  3. A director opens a bucket only when its quorum has granted it. See [Holder.CollectGrants] and
//     [Holder.Apply].
//  4. The kernel closes all buckets by itself when the lease ends. Only a heartbeat whose grants cover
//     all open buckets renews the lease. See [Holder.Renew].
//
// Package membership decides what to claim and when to close, and asks a Holder and a Voter for the
// rest. It can make neither of them open or promise a bucket against these rules.
//
// The rules are as safe as the [Quorum]. Any two majorities share a voter, so [CountMajority] needs no
// further assumption. Quorum lan counts only the directors that a node hears, and is defined in package
// membership. docs/internals/protocol.md says what that rests on, and defines the labels H1, V1 and so on.
//
// All times are readings of one monotonic clock. Nothing here does I/O, or allocates in steady state.
package claim

import "time"

// MaxTimerLateness is how late a kernel timer may expire: 6 jiffies at HZ=250.
const MaxTimerLateness = 24 * time.Millisecond

// LeaseWait returns how long other nodes must wait until a lease of this length has surely ended. It
// allows for a late kernel timer, and for each clock to be off by 1 %.
func LeaseWait(lease time.Duration) time.Duration { return (lease + MaxTimerLateness) * 103 / 100 }

// certainLease returns for how long a lease of this length has surely not ended elsewhere.
func certainLease(lease time.Duration) time.Duration { return lease - lease/100 - MaxTimerLateness }
