// Package observer reports every IPVS connection of a stock kernel, with BPF programs on
// the functions of ip_vs (observer.bpf.c). It yields the same records as package usersync, and
// needs no kernel module. It cannot create or delete entries: ipvs.Tap does that.
//
//	a packet ── *_state_transition ──► new, state, adopted, update ─┐
//	a timer ─── ip_vs_conn_expire ───► update (expiry postponed) ───┼─► ring ─► Listener
//	the end ─── ip_vs_conn_rcu_free ─► expired ─────────────────────┘
//	the table, a chunk at a time ─────────────────────────────────────► ring ─► Dump
//
// What must hold:
//
//   - No event is lost silently. A full ring, or a program that the kernel skipped, comes
//     to Handler.Lost, after the events before it. The caller then reads the table with Dump.
//   - Other events overtake a burst of expiries, such as that of a deleted real server.
//   - An injection is never reported. The first packet after it is, provided that
//     net.ipv4.vs.sync_threshold starts with 0.
//   - A closed TCP connection that was only injected ends without an event, unless its entry
//     is removed early.
//   - An active connection is reported every 10 s, or four times per timeout if that is
//     more often. With a timeout of 900 s or more it is every 30 s.
//     Its other packets cost no event, except for the next rule. A TCP state
//     other than ESTABLISHED may be reported more than once.
//   - A closed TCP connection may be only half closed. Its first packet after the window
//     (Listener.SetWindow) is reported, unless it was already reported as closed and not brief.
//   - Open compares each field that the programs read with the kernel's BTF (btf.go).
//   - A template that IPVS has retired is neither reported nor listed.
//   - Only Open needs capabilities. Nothing stays in the kernel when the process ends.
//   - Reading an event allocates nothing.
//
// Of two records with one key, the later Stamp holds. When a client uses its port again,
// the end of the old entry arrives after the start of the new one. It has another Cookie
// and an earlier Stamp.
package observer
