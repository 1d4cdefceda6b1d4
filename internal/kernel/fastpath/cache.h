/*
 * The cache of flows. It is direct-mapped, so it needs no deletion and no garbage collection.
 * All processors share it, because some network cards move a flow between their queues, and an
 * entry on another processor would miss the flow's end.
 *
 *   FREE ── a steady packet ──► WATCHED ── it leaves ──► DIRECT or TUNNEL
 *    ▲                             ▲                        │
 *    │                             └─ too old, or another kind of packet
 *    └── SYN ── CLOSED ◄── FIN or RST, in any state
 */
#pragma once

#include "packet.h"

#define SLOT_BITS 17

/* Times are nanoseconds of the coarse clock. It lags by up to a tick, and the promise is a second. */
#define ENTRY_LIFETIME (900 * 1000 * 1000ULL)
#define WATCH_LIFETIME (20 * 1000 * 1000ULL)

enum fast_state { FREE, WATCHED, DIRECT, TUNNEL, CLOSED };

/* What IPVS, the routes and the neighbour table did with a packet. */
struct fast_action {
	__u32 macs[3];
	__u32 egress; /* an interface's index */
	union {
		struct iphdr ipv4;
		struct ipv6hdr ipv6;
		__u64 word[5];
	} outer;
};

/* How a frame came. The MAC is its destination, or IN_TC where the kernel has checked that. */
struct fast_arrival {
	__u64 mac, ifindex;
};

#define IN_TC (~0ULL)

struct fast_entry {
	struct bpf_spin_lock lock;
	enum fast_state state;
	struct fast_flow flow;
	__u64 until;
	__u32 generation;
	/* These are those of the watched packet. */
	__u32 treatment, fingerprint;
	__u32 ingress;
	struct fast_arrival arrival;
	__u32 longest;    /* the length up to which packets are known to fit the route */
	__u32 turns_back; /* the packet left by the network card that received it */
	struct fast_action action;
};

/* The key of fast_targets, as targetKey in targets.go. */
struct fast_target {
	__u32 bits;
	__u16 version, protocol;
	__u64 address[2];
	__u64 port;
};

/*
 * Each processor's counters, which Path.Stats reads, and its working memory. On the stack each
 * word of that would cost a barrier against Spectre. The programs run with softirqs disabled, so
 * none interrupts another.
 */
struct fast_cpu {
	__u64 packets, bytes, learned;
	__u64 slot;
	struct fast_packet packet;
	struct fast_arrival arrival;
	struct fast_action action;
	struct fast_target target;
};

#define FAST_MAP(name, kind, entries, key_type, value_type, flags) \
	struct {                                                   \
		__uint(type, BPF_MAP_TYPE_##kind);                 \
		__uint(max_entries, entries);                      \
		__uint(map_flags, flags);                          \
		__type(key, key_type);                             \
		__type(value, value_type);                         \
	} name SEC(".maps")

FAST_MAP(fast_entries, ARRAY, 1 << SLOT_BITS, __u32, struct fast_entry, 0);
FAST_MAP(fast_cpus, PERCPU_ARRAY, 1, __u32, struct fast_cpu, 0);
/* The daemon raises this number to void all entries. */
FAST_MAP(fast_generation, ARRAY, 1, __u32, __u32, 0);
/* Only flows to these addresses and ports are learned. */
FAST_MAP(fast_targets, LPM_TRIE, 1 << 20, struct fast_target, __u8, BPF_F_NO_PREALLOC);

/* This key is in a map, where it needs no store to the stack. */
__u32 first_key;

INLINE struct fast_cpu *this_cpu(void)
{
	return bpf_map_lookup_elem(&fast_cpus, &first_key);
}

/* Returns the slot of c->packet. The hash has no seed: a collision only leaves a flow to IPVS. */
INLINE struct fast_entry *find_slot(struct fast_cpu *c)
{
	const __u64 golden_ratio = 0x9e3779b97f4a7c15;
	const struct fast_flow *f = &c->packet.flow;
	__u64 hash = (f->client[0] + f->service[1]) * golden_ratio;

	hash = (hash + f->client[1]) * golden_ratio + f->service[0];
	c->slot = (hash * golden_ratio + f->ports_and_protocol) * golden_ratio >> (64 - SLOT_BITS);
	return bpf_map_lookup_elem(&fast_entries, &c->slot);
}

INLINE bool has_flow(const struct fast_entry *e, const struct fast_flow *f)
{
	return e->flow.ports_and_protocol == f->ports_and_protocol && e->flow.client[0] == f->client[0] &&
	       e->flow.client[1] == f->client[1] && e->flow.service[0] == f->service[0] && e->flow.service[1] == f->service[1];
}

INLINE void watch_packet(struct fast_entry *e, const struct fast_cpu *c, __u64 now, __u32 generation)
{
	e->state = WATCHED;
	e->until = now + WATCH_LIFETIME;
	e->generation = generation;
	e->treatment = c->packet.treatment;
	e->fingerprint = c->packet.fingerprint;
	e->arrival = c->arrival;
}

INLINE bool is_in_xdp(const struct fast_cpu *c)
{
	return c->arrival.mac != IN_TC;
}

/* A firewall may treat the same flow differently if it comes by another interface. */
INLINE bool has_same_arrival(const struct fast_entry *e, const struct fast_cpu *c)
{
	if (is_in_xdp(c))
		return e->arrival.ifindex == c->arrival.ifindex && e->arrival.mac == c->arrival.mac;
	return e->ingress == c->arrival.ifindex;
}

/* This is find_action while the entry is locked. */
INLINE enum fast_state update_entry(struct fast_entry *e, struct fast_cpu *c, __u64 now, __u32 generation)
{
	const struct fast_packet *p = &c->packet;
	bool is_live = now < e->until && e->generation == generation;

	if (!has_flow(e, &p->flow)) {
		if (is_live) /* The first flow keeps the slot. */
			return FREE;
		e->flow = p->flow;
		e->state = FREE;
		e->until = 0;
	}
	if (!is_steady(p)) {
		e->state = p->flags & FLAG_SYN ? FREE : CLOSED;
		e->until = 0;
		return FREE;
	}
	/* After a FIN syncd must see each packet: see ipvs/observer/window.h. */
	if (e->state == CLOSED || (is_live && e->state == WATCHED))
		return FREE;
	if (is_live && e->treatment == p->treatment && p->length <= e->longest) {
		if (is_in_xdp(c) && !e->turns_back) /* Traffic control can reach the other interface. */
			return FREE;
		if (has_same_arrival(e, c)) {
			c->action = e->action;
			return e->state;
		}
	}
	watch_packet(e, c, now, generation);
	return FREE;
}

/*
 * Takes note of c->packet, which came as c->arrival. Returns DIRECT or TUNNEL if the packet may be
 * forwarded by c->action, or FREE if it must go to IPVS.
 */
SEPARATE enum fast_state find_action(struct fast_cpu *c)
{
	struct fast_entry *e = find_slot(c);
	enum fast_state state;
	__u32 *generation;
	__u64 now;

	if (!e)
		return FREE;
	/* A flood of SYNs takes no lock. */
	if (c->packet.flags & FLAG_SYN && !has_flow(e, &c->packet.flow))
		return FREE;
	generation = bpf_map_lookup_elem(&fast_generation, &first_key);
	if (!generation)
		return FREE;
	now = bpf_ktime_get_coarse_ns();
	bpf_spin_lock(&e->lock);
	state = update_entry(e, c, now, *generation);
	bpf_spin_unlock(&e->lock);
	return state;
}
