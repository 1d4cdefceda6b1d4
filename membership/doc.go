// Package membership decides who may accept which bucket: the protocol of
// claims and grants, without sockets, clocks or a kernel.
//
// Directors claim buckets in their heartbeats; every voter promises a bucket
// to one director at a time; a director opens a bucket only when those it must
// hear have granted it for the same heartbeat; the kernel lets the opening
// lapse by itself one lease after that heartbeat was armed. Master, epochs and
// assignments only steer who claims what.
//
// What must hold: no error or race in master, epochs or assignments opens a
// bucket twice; nothing is remembered across a restart, because promises are
// shorter than a restarted voter's silence; Core never claims less than the
// kernel may have open; Core acts on an event completely before the next one.
//
// A [Core] takes events (Tick, Receive, Applied, ...) with the caller's
// monotonic time and returns ordered actions: arm, send, confirm, apply,
// barrier. Arm, send and confirm are done in order and at once; apply and
// barrier may take any time and are answered with Applied and BarrierDone.
// Tick and Wake are called after all sockets were drained. In steady state no
// event allocates.
//
// Besides, [Core.Events] tells people what happened: states, masters, which
// buckets an assignment moves from whom to whom and why, what this node took
// and let go of. Nothing depends on anybody listening.
//
// # Who must grant
//
// Without voters (quorum lan): to keep its buckets a director needs the answer
// of every director that it hears, but of those that have fallen silent, and a
// refusal of none; to gain one it needs the grant of everyone whom it hears
// and whom those hear. With voters (quorum majority): the grants of more than
// half of them, directors or witnesses, for both. Two nodes whose lists differ
// in one voter get on, since any two such majorities share a voter; so change
// one at a time, and everywhere before the next.
//
// Under lan, and only there, two sides of a healed split may both have a
// bucket open until the first heartbeat has passed between these two, each way
// and with no others between. Then the side with more members keeps it, or the
// senior, or the lower name.
//
// # Slow machines
//
// Under lan everyone waits for everyone's answer, so one who is slow could hold
// up all. Safety needs the answer of those who could take a bucket, and nothing
// else; so a node that is not fast enough must not be among them. A newcomer is
// silent, and so nobody's voter, until all its ticks were on time for L_w
// (while somebody serves; else nobody is held up). A director that had to fence
// itself says that it steps aside, and is a newcomer; each time that this comes
// soon after the last it must have been on time for twice as long, at most 30
// s. A peer that stalls is not waited for after two ticks, and a node that
// stalls for less than its lease keeps its share: it renews when it is back,
// within the same promises, or closes one interval before the lease ends. What
// a late tick is late by does not count as listening, but it does not begin the
// count again either, so nodes that are all slow settle too.
//
// # Freshness
//
// The windows that refuse replayed messages are forgotten with a restart, so a
// node counts only once a message of it has named this node's incarnation,
// which was unknown when anything was recorded. A Probe asks for such a
// message; one who answers also vouches for those whom it hears. Until then it
// is a presence, which can keep a newcomer out and nothing else; and if others
// show that this node's asking arrives, not even that.
//
// # Hand-over
//
// A planned move makes before it breaks. The taker catches up with the giver's
// connections (Barrier), takes the bucket's established flows beside it
// (rest), and says so; the giver then closes the bucket for new flows and keeps
// rest for some seconds; the taker claims what is free now. Who dies on the
// way is treated as anybody who dies. Without a taker nothing is released.
//
// Presence is not membership: with another share configuration, with voters
// that differ by more than one, with another machine of the same name about,
// a newcomer stays out and a holder takes nothing more from such a holder.
//
// # The wire
//
// docs/protocol.md defines the rules (H1, V3, ...) that comments here cite.
// docs/formats.md, section 2, draws each message. A Heartbeat, Ack, Assignment,
// Fetch, Probe and Proof append themselves (wire.go), a [Decoder] reads them
// (decode.go), and both share the sets of buckets (sets.go).
package membership
