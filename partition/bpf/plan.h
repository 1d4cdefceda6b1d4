/*
 * Finds a packet's bucket, as partition.Divider.Decide does.
 *
 * plan.go fills the constants and the maps. They never change: a new plan is a
 * new program. So the verifier removes the lookups that a plan does not need.
 */
#pragma once

#include "jhash.h"
#include "packet.h"

/* So many virtual addresses are compared directly, which beats a lookup. */
#define FEW_VIPS 4

enum { SRC_ADDR = 1, DST_ADDR = 2, SRC_PORT = 4, DST_PORT = 8 }; /* partition.Sense */
enum { BY_HASH, BY_BLOCK };                                      /* partition.Method */

struct division {
	__u16 sense, method;
	__be32 mask4; /* the bits of a client's address that count */
	struct address mask6;
};

/* As partition.Pair. Outside a change both divisions are the same. */
struct pair {
	struct division from, to;
	__u32 rank; /* of two services on networks, the lower rank counts */
	bool differs;
};

enum side { FROM, TO };

struct network {
	struct address address, mask;
	__u32 version;
};

/* The key of all maps here. Fields that a map does not use are 0. */
struct endpoint {
	__u32 bits; /* how much of the following a trie compares */
	__u8 version, proto;
	__be16 port;
	struct address address;
};

struct plan {
	__u32 buckets, seed;
	struct pair standard;   /* of services without their own */
	struct pair by_address; /* of packets without ports */
	struct network vips[FEW_VIPS];
	bool has_more_vips, has_exact, has_any_port, has_networks;
	bool differs; /* some pair does */
	__u8 slot;    /* of this program's stage in struct share */
};

/* A variable to the compiler, and a constant to the verifier. */
#define CONSTANT SEC(".rodata.config")

CONSTANT struct plan plan;

#define PLAN_MAP(name, kind, value_type)              \
	struct {                                      \
		__uint(type, BPF_MAP_TYPE_##kind);    \
		__uint(map_flags, BPF_F_NO_PREALLOC); \
		__uint(max_entries, 1);               \
		__type(key, struct endpoint);         \
		__type(value, value_type);            \
	} name SEC(".maps")

PLAN_MAP(more_vips, LPM_TRIE, bool);
PLAN_MAP(real_servers, LPM_TRIE, bool);
PLAN_MAP(services, HASH, struct pair);     /* on one address; port 0 is any */
PLAN_MAP(networks, LPM_TRIE, struct pair); /* services on many; port 0 is any */
PLAN_MAP(replies, HASH, struct pair);      /* by a real server's port */

#define ALL_BITS (8 * (sizeof(struct endpoint) - sizeof(__u32)))

/* Looks a struct endpoint up. */
INLINE void *look_up(void *map, __u8 version, __u8 proto, __be16 port, const struct address *a)
{
	__u64 key[] = { join(ALL_BITS, version | proto << 8 | (__u32)port << 16), join(a->word[0], a->word[1]), join(a->word[2], a->word[3]) };

	return bpf_map_lookup_elem(map, key);
}

INLINE bool contains(const struct network *n, const struct address *a)
{
#pragma unroll
	for (int i = 0; i < 4; i++) {
		if ((a->word[i] & n->mask.word[i]) != n->address.word[i])
			return false;
		if (n->version == 4)
			break;
	}
	return true;
}

INLINE bool to_inline_vip(const struct flow *f)
{
#pragma unroll
	for (int i = 0; i < FEW_VIPS; i++)
		if (plan.vips[i].version == f->version && contains(&plan.vips[i], &f->dst))
			return true;
	return false;
}

INLINE bool to_vip(const struct flow *f)
{
	return to_inline_vip(f) || (plan.has_more_vips && look_up(&more_vips, f->version, 0, 0, &f->dst));
}

INLINE bool from_real_server(const struct flow *f)
{
	return look_up(&real_servers, f->version, 0, 0, &f->src);
}

INLINE const struct pair *service_in(void *map, const struct flow *f, __be16 port)
{
	return look_up(map, f->version, f->proto, port, &f->dst);
}

/* Returns the divisions of the most specific service that a client's flow goes to. */
INLINE const struct pair *pair_of_request(const struct flow *f)
{
	const struct pair *exact, *any;

	if (!f->has_ports)
		return &plan.by_address;
	if (plan.has_exact && (exact = service_in(&services, f, f->ports.dst)))
		return exact;
	if (plan.has_any_port && (any = service_in(&services, f, 0)))
		return any;
	if (!plan.has_networks)
		return &plan.standard;
	exact = service_in(&networks, f, f->ports.dst);
	any = service_in(&networks, f, 0);
	if (!any)
		return exact ?: &plan.standard;
	barrier_var(exact); /* or clang tests both pointers at once, which the verifier refuses */
	return exact && exact->rank < any->rank ? exact : any;
}

/* Returns the divisions of a real server's port, or NULL. */
INLINE const struct pair *pair_of_reply(const struct flow *request)
{
	return request->has_ports ? look_up(&replies, 0, request->proto, request->ports.dst, &(struct address){}) : NULL;
}

INLINE const struct division *division_of(const struct pair *pair, enum side side)
{
	const struct division *d = &pair->from;

	if (plan.differs && side == TO) {
		barrier_var(d); /* or clang adds a register, whose value would depend on the path */
		d++;
	}
	return d;
}

/* Up to four words of a key. Unused words are 0. */
struct words {
	__u32 count, first, second, third, fourth;
};

INLINE void prepend(struct words *w, __u32 word)
{
	*w = (struct words){ w->count + 1, word, w->first, w->second, w->third };
}

/* Hashes one or two IPv6 addresses, and the ports behind them. */
INLINE __u32 hash_ipv6(const struct flow *f, const struct division *d, const struct words *ports)
{
	const __be32 *src = f->src.word, *dst = f->dst.word, *mask = d->mask6.word;
	bool has_both = d->sense & SRC_ADDR && d->sense & DST_ADDR;
	struct jhash h = begin_hash((has_both ? 8 : 4) + ports->count, plan.seed);

	if (!(d->sense & SRC_ADDR)) {
		mix_block(&h, dst[0], dst[1], dst[2]);
		return finish_hash(&h, dst[3], ports->first, ports->second);
	}
	mix_block(&h, src[0] & mask[0], src[1] & mask[1], src[2] & mask[2]);
	if (!has_both)
		return finish_hash(&h, src[3] & mask[3], ports->first, ports->second);
	mix_block(&h, src[3] & mask[3], dst[0], dst[1]);
	if (ports->count < 2)
		return finish_hash(&h, dst[2], dst[3], ports->first);
	mix_block(&h, dst[2], dst[3], ports->first);
	return finish_hash(&h, ports->second, 0, 0);
}

/* Returns the number that selects a flow's bucket. The key has the fields in the order of their bits in a sense. */
INLINE __u32 value_of(const struct flow *f, const struct division *d)
{
	struct words key = {};
	struct jhash h;

	if (d->sense & DST_PORT)
		prepend(&key, f->ports.dst);
	if (d->sense & SRC_PORT)
		prepend(&key, f->ports.src);
	if (f->version != 4 && d->sense & (SRC_ADDR | DST_ADDR)) {
		if (d->method == BY_BLOCK)
			return bpf_ntohl(d->sense & SRC_ADDR ? f->src.word[0] & d->mask6.word[0] : f->dst.word[0]);
		return hash_ipv6(f, d, &key);
	}
	if (d->sense & DST_ADDR)
		prepend(&key, f->dst.word[0]);
	if (d->sense & SRC_ADDR)
		prepend(&key, f->src.word[0] & d->mask4);
	if (d->method == BY_BLOCK)
		return bpf_ntohl(key.first);
	h = begin_hash(key.count, plan.seed);
	if (key.count < 4)
		return finish_hash(&h, key.first, key.second, key.third);
	mix_block(&h, key.first, key.second, key.third);
	return finish_hash(&h, key.fourth, 0, 0);
}

/* As partition.Plan.Bucket. */
INLINE __u32 bucket_of(const struct flow *f, const struct division *d)
{
	return (__u64)value_of(f, d) * plan.buckets >> 32;
}

INLINE struct address copy_address(const struct address *a)
{
	return (struct address){ { a->word[0], a->word[1], a->word[2], a->word[3] } };
}

/* Copies a flow, or its opposite direction. It goes field by field, so that the copy needs no memory. */
INLINE struct flow copy_flow(const struct flow *f, bool mirrors)
{
	struct flow m = { copy_address(&f->src), copy_address(&f->dst), { f->ports.src, f->ports.dst }, f->proto, f->version, f->has_ports };

	if (mirrors)
		return (struct flow){ m.dst, m.src, { m.ports.dst, m.ports.src }, m.proto, m.version, m.has_ports };
	return m;
}

INLINE struct flow mirror(const struct flow *f)
{
	return copy_flow(f, true);
}

/* The hash is long, and many paths lead to it. */
GLOBAL __u32 bucket_of_any(const struct flow *f, const struct division *d)
{
	return f && d ? bucket_of(f, d) : -1;
}

/* As bucket_of, but quicker to verify. A global function takes no read-only memory, so d is copied. */
INLINE __u32 bucket_by_call(const struct flow *f, const struct division *d)
{
	const __be32 *mask = d->mask6.word;
	__u64 copy[] = { join(d->sense | (__u32)d->method << 16, d->mask4), join(mask[0], mask[1]), join(mask[2], mask[3]) };

	_Static_assert(sizeof(copy) == sizeof(*d), "the copy lacks a field");
	return bucket_of_any(f, (const struct division *)copy);
}

/* Returns the bucket of a packet to a VIP. An ICMP error quotes the service's answer. */
GLOBAL __u32 request_bucket(struct packet *p, enum side side)
{
	if (!p)
		return -1;
	p->request = p->quote.version ? mirror(&p->quote) : copy_flow(&p->flow, false);
	return bucket_by_call(&p->request, division_of(pair_of_request(&p->request), side));
}

/* Returns the bucket of a real server's packet under LVS-NAT: that of the request. */
GLOBAL __u32 reply_bucket(struct packet *p, enum side side)
{
	const struct division *d = NULL;
	const struct pair *pair;

	if (!p)
		return -1;
	p->request = p->quote.has_ports ? copy_flow(&p->quote, false) : mirror(&p->flow);
	if ((pair = pair_of_reply(&p->request)))
		d = division_of(pair, side);
	if (!d || !d->sense) { /* the server's own flow: the remote address decides */
		p->request.src = copy_address(&p->flow.dst);
		d = &plan.by_address.from;
	}
	return bucket_by_call(&p->request, d);
}
