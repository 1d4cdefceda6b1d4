/*
 * The cache of flows. It is direct-mapped, so it needs no deletion and no garbage collection.
 * All processors share it, because some network cards move a flow between their queues, and an
 * entry on another processor would miss the flow's end. It has no locks, which would cost as much as
 * all else: an entry that two processors have mixed fails its checksum, and counts as free.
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

/* What is known of a flow. */
struct fast_record {
	__u64 until;
	__u32 generation;
	__u16 state;
	__u16 turns_back; /* the packet left by the network card that received it */
	/* These are those of the watched packet. */
	__u32 treatment, fingerprint;
	struct fast_arrival arrival;
	__u32 ingress;
	__u32 longest; /* the length up to which packets are known to fit the route */
	struct fast_action action;
};

#define RECORD_WORDS (sizeof(struct fast_record) / sizeof(__u64))

struct fast_entry {
	struct fast_flow flow;
	struct fast_record record;
	__u64 checksum; /* of both */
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
	__u64 hash, slot;
	struct fast_packet packet;
	struct fast_arrival arrival;
	struct fast_record record;
	struct fast_action departure;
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

INLINE __u64 add_to_hash(__u64 hash, __u64 word)
{
	return (hash + word) * 0x9e3779b97f4a7c15; /* GOLDEN_RATIO_64 in include/linux/hash.h */
}

/* Returns the slot of c->packet. The hash has no seed: a collision only leaves a flow to IPVS. */
INLINE struct fast_entry *find_slot(struct fast_cpu *c)
{
	const struct fast_flow *f = &c->packet.flow;
	__u64 hash = add_to_hash(add_to_hash(0, f->client[0]), f->client[1]);

	hash = add_to_hash(add_to_hash(hash, f->service[0]), f->service[1]);
	c->hash = add_to_hash(hash, f->ports_and_protocol);
	c->slot = c->hash >> (64 - SLOT_BITS);
	return bpf_map_lookup_elem(&fast_entries, &c->slot);
}

INLINE bool has_flow(const struct fast_entry *e, const struct fast_flow *f)
{
	return e->flow.ports_and_protocol == f->ports_and_protocol && e->flow.client[0] == f->client[0] &&
	       e->flow.client[1] == f->client[1] && e->flow.service[0] == f->service[0] && e->flow.service[1] == f->service[1];
}

/* Copies a record, reading each word once, and returns the checksum of what it has copied. */
INLINE __u64 copy_record(struct fast_record *to, const struct fast_record *from, __u64 hash)
{
#pragma unroll
	for (int i = 0; i < RECORD_WORDS; i++) {
		__u64 word = ((const volatile __u64 *)from)[i];

		((volatile __u64 *)to)[i] = word;
		hash = add_to_hash(hash, word);
	}
	barrier(); /* The copy is read by its fields. */
	return hash;
}

/* Copies the record of c->packet's flow to c->record. Returns false if the entry has none. */
INLINE bool load_record(struct fast_cpu *c, const struct fast_entry *e)
{
	return has_flow(e, &c->packet.flow) && copy_record(&c->record, &e->record, c->hash) == e->checksum;
}

INLINE void store_record(struct fast_entry *e, const struct fast_cpu *c)
{
	barrier(); /* The record was written by its fields. */
	e->flow = c->packet.flow;
	e->checksum = copy_record(&e->record, &c->record, c->hash);
}

INLINE bool is_live(const struct fast_record *r, __u64 now, __u32 generation)
{
	return now < r->until && r->generation == generation;
}

INLINE bool is_in_xdp(const struct fast_cpu *c)
{
	return c->arrival.mac != IN_TC;
}

/* A firewall may treat the same flow differently if it comes by another interface. */
INLINE bool has_same_arrival(const struct fast_cpu *c)
{
	if (is_in_xdp(c))
		return c->record.arrival.ifindex == c->arrival.ifindex && c->record.arrival.mac == c->arrival.mac;
	return c->record.ingress == c->arrival.ifindex;
}

/*
 * Takes note of c->packet, which came as c->arrival. Returns DIRECT or TUNNEL if the packet may be
 * forwarded by c->record.action, or FREE if it must go to IPVS.
 */
SEPARATE enum fast_state find_action(struct fast_cpu *c)
{
	const struct fast_packet *p = &c->packet;
	struct fast_entry *e = find_slot(c);
	struct fast_record *r = &c->record;
	__u32 *generation;
	__u64 now;

	/* A flood of SYNs writes nothing. */
	if (!e || (p->flags & FLAG_SYN && !has_flow(e, &p->flow)))
		return FREE;
	generation = bpf_map_lookup_elem(&fast_generation, &first_key);
	if (!generation)
		return FREE;
	now = bpf_ktime_get_coarse_ns();
	if (!load_record(c, e)) {
		if (is_live(&e->record, now, *generation) && !has_flow(e, &p->flow)) /* The first flow keeps the slot. */
			return FREE;
		r->state = FREE;
		r->until = 0;
	}
	if (!is_steady(p)) {
		r->state = p->flags & FLAG_SYN ? FREE : CLOSED;
		r->until = 0;
		store_record(e, c);
		return FREE;
	}
	/* After a FIN syncd must see each packet: see ipvs/observer/window.h. */
	if (r->state == CLOSED)
		return FREE;
	if (is_live(r, now, *generation)) {
		if (r->state == WATCHED)
			return FREE;
		if (r->treatment == p->treatment && p->length <= r->longest) {
			if (is_in_xdp(c) && !r->turns_back) /* Traffic control can reach the other interface. */
				return FREE;
			if (has_same_arrival(c))
				return r->state;
		}
	}
	r->state = WATCHED;
	r->until = now + WATCH_LIFETIME;
	r->generation = *generation;
	r->treatment = p->treatment;
	r->fingerprint = p->fingerprint;
	r->arrival = c->arrival;
	store_record(e, c);
	return FREE;
}
