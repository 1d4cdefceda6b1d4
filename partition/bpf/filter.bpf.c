//go:build ignore

// clang: -mcpu=v2

/*
 * Admits a director's share of the frames to the shared MAC. The programs
 * are at the end, and doc.go says what must hold. Run "make bpf" after a change.
 *
 * saru has no CAP_PERFMON, so the verifier applies its rules against Spectre:
 *
 *  - A packet is read in place only at constant offsets. Other headers are copied.
 *  - One variable index makes the verifier explore nearly every path of the whole program.
 *    So arrays are maps, or are indexed by constants.
 *  - The first store to each slot of the stack gets a barrier, which stalls the processor.
 *    So the usual packet's path uses few slots.
 *  - Linux 6.1 takes no store of less than 8 bytes to a slot that it tracks. So the stack is
 *    written in whole slots, and -mcpu=v2 leaves out the 32-bit registers. Smaller fields are
 *    written only through the argument of a global function, which is not tracked.
 *  - The branch that a constant rules out is verified too, so test a pointer for NULL only once.
 *
 * Newer kernels accept more, so try a change on Linux 6.1.
 */
#include "hand_on.h"
#include "maps.h"
#include "packet.h"
#include "plan.h"
#include "../../internal/kernel/fastpath/forward.h"

#include <linux/if_packet.h>
#include <linux/pkt_cls.h>

#define VLAN_ID_MASK 0xfff

/* Times are nanoseconds since the boot, suspends included. */
#define SECOND 1000000000ULL
#define SUPERSEDED_FOR (60 * SECOND)
#define DATAGRAM_REFUSED_FOR SECOND /* short, since senders reuse identifications */
#define FRAGMENT_BURST (SECOND / 4)
#define LONGEST_JIFFY (SECOND / 10) /* 10 ms at most, but jiffies can stall for some ticks */

/* Package revocation draws that frame. */
#define REVOCATION_SIZE 64
#define REVOCATION_TTL_AT 22
#define REVOCATION_TOKEN_AT 42
#define TOKENS 8

/* The programs of package forward run after this one, and leave a frame alone that has this value in cb[0]. */
#define ADMITTED_BY_FILTER 0x73617275

/* What becomes of a frame. nft.Stats explains the names. */
enum fate {
	/* admitted */
	ACCEPTED, FRAGMENT,
	/* left as it came */
	OWN_MAC, DISCOVERY,
	/* dropped */
	FOREIGN, SUPERSEDING, SUPERSEDED, LAPSED, FLOOD, PIECE, MALFORMED, BROADCAST,

	FATES
};

/* How much of a bucket this director has: no packets, class REST, or all. */
enum holding { NOT_HELD, IN_MOTION, OWNED };

/* partition.Stage: which of two plans rule. */
enum stage { PREPARED, BOTH, SWITCHED, REVERTED };

struct lan {
	__u64 shared_mac, second_mac; /* the second is the inside or the flooded one, or the same */
	__u64 inside_ifindex;         /* 0 without LVS-NAT */
	__u64 fragment_interval;      /* a second, divided by the limit */
	__u32 pass;                   /* see nft.Companion */
	bool forwards;                /* mode forward: shared_mac is the interface's own */
	bool local;                   /* see nft.Config.Local */
	enum { NOT_RELABELED, RELABELED, AWAITS_RELABELER } __attribute__((packed)) relabeling; /* see nft.Config */
	bool is_last;                 /* see Options.SkipsLaterPrograms */
};

CONSTANT struct lan lan;

/* The daemon maps this into its memory. */
struct share {
	/* The daemon writes these. */
	__u64 lease_end;
	enum stage stages[2]; /* by plan.slot */
	/* The program writes these. */
	__u64 next_fragment;
	__u64 own_sender, own_sent_at;
	__u64 revoked_until;
	/* The daemon writes these, one for each of the newest heartbeats. */
	struct { __u64 value, until; } tokens[TOKENS];
	__u64 revoked_for;
};

struct totals {
	__u64 fates[FATES], bytes;
	__u64 forwarded, copied; /* as nft.ForwarderStats */
	struct { __u64 jiffy, time; } reading; /* the last one of the clock: see leased_by_clock_in */
};

struct bucket_counts {
	__u64 open[2], rest[2]; /* ours, then foreign */
};

struct datagram {
	__u64 src[2], dst[2], version_and_id;
};

struct refusal {
	__u64 until, fate;
};

MAP(share, ARRAY, 1, __u32, struct share, BPF_F_MMAPABLE);
MAP(holdings, ARRAY, MAX_BUCKETS, __u32, __u64, BPF_F_MMAPABLE); /* enum holding; the daemon writes it */
MAP(totals, PERCPU_ARRAY, 1, __u32, struct totals, 0);
MAP(buckets, PERCPU_ARRAY, MAX_BUCKETS, __u32, struct bucket_counts, 0);
MAP(superseded, LRU_HASH, 65536, struct flow, __u64, 0); /* until when */
MAP(refused, LRU_HASH, 16384, struct datagram, struct refusal, 0);

INLINE __u64 now(void)
{
	return bpf_ktime_get_boot_ns();
}

/* Increments a counter. The empty statements differ, so clang cannot merge the cases into one index. */
#define INCREMENT(counters, length, index)                 \
	_Pragma("unroll") for (int i = 0; i < length; i++) \
		if (i == (index)) {                        \
			(counters)[i]++;                   \
			asm volatile("" : : "i"(i));       \
		}

INLINE void count_in(struct totals *t, enum fate fate, __u64 bytes)
{
	t->bytes += bytes;
	INCREMENT(t->fates, FATES, fate)
}

INLINE void count(enum fate fate, __u64 bytes)
{
	struct totals *t = element(&totals);

	if (t)
		count_in(t, fate, bytes);
}

/* A bucket's number has 64 bits so that it fills a slot of the stack. Its first half is the key. */
INLINE void count_in_bucket(const __u64 *bucket, enum class class, enum holding holding)
{
	struct bucket_counts *n = bpf_map_lookup_elem(&buckets, bucket);

	if (!n)
		return;
	if (class == REST) {
		INCREMENT(n->rest, 2, holding == NOT_HELD)
	} else {
		INCREMENT(n->open, 2, holding != OWNED)
	}
}

INLINE enum holding holding_of(const __u64 *bucket)
{
	__u64 *holding = bpf_map_lookup_elem(&holdings, bucket);

	return holding ? *holding : NOT_HELD;
}

/*
 * Reading the clock is the dearest step of an admission. So while the lease's end is
 * far, each CPU reads it once a jiffy. The coarse clock would not count a suspend.
 */
INLINE bool leased_by_clock_in(struct totals *t, const struct share *s)
{
	__u64 jiffy = bpf_jiffies64();

	if (t->reading.jiffy == jiffy && t->reading.time + LONGEST_JIFFY < s->lease_end)
		return t->reading.time >= s->revoked_until;
	t->reading.jiffy = jiffy;
	t->reading.time = now();
	return t->reading.time < s->lease_end && t->reading.time >= s->revoked_until;
}

INLINE bool leased(const struct share *s)
{
	struct totals *t = element(&totals);

	return t && leased_by_clock_in(t, s);
}

/* Suspends the lease if a frame of REVOCATION_SIZE has a live token. */
GLOBAL int obey_revocation(__u64 ethertype, __u64 ttl, __u64 token)
{
	struct share *s;
	__u64 t;

	if (ethertype != bpf_htons(ETH_P_IP) || ttl != 255)
		return 0;
	t = now();
	if (!(s = element(&share)))
		return 0;
#pragma unroll
	for (int i = 0; i < TOKENS; i++)
		if (s->tokens[i].value == bpf_ntohl(token) && t < s->tokens[i].until)
			s->revoked_until = t + s->revoked_for;
	return 0;
}

INLINE void look_for_revocation(const void *frame, const void *end)
{
	if (frame + REVOCATION_SIZE <= end)
		obey_revocation(((const struct ethhdr *)frame)->h_proto, *(const __u8 *)(frame + REVOCATION_TTL_AT),
				*(const __u32 *)(frame + REVOCATION_TOKEN_AT));
}

GLOBAL int look_for_revocation_in_skb(struct __sk_buff *skb)
{
	if (START(skb) + REVOCATION_SIZE > END(skb))
		bpf_skb_pull_data(skb, REVOCATION_SIZE);
	look_for_revocation(START(skb), END(skb));
	return 0;
}

/*
 * Judges a packet of a bucket in motion. The other director accepts a packet
 * that opens a flow, and then owns that flow. Both accept the older flows.
 */
INLINE enum fate judge_in_motion(const struct packet *p)
{
	struct flow key = p->flow; /* Linux 6.1 takes no key in the argument of a global function */
	__u64 *until;

	if (lan.local) /* The host knows its own connections. */
		return (p->flow.proto == IPPROTO_TCP ? p->class == REST : p->quote.proto == IPPROTO_TCP) ? ACCEPTED : FOREIGN;
	if (p->flow.proto != IPPROTO_TCP && p->flow.proto != IPPROTO_SCTP)
		return FOREIGN;
	if (p->class == OPEN) {
		bpf_map_update_elem(&superseded, &key, &(__u64){ now() + SUPERSEDED_FOR }, BPF_ANY);
		return SUPERSEDING;
	}
	until = bpf_map_lookup_elem(&superseded, &key);
	return until && now() < *until ? SUPERSEDED : ACCEPTED;
}

/* Who sent a packet, as far as this share cares. */
enum sender { STRANGER, CLIENT, REAL_SERVER };

INLINE enum sender sender_of(const struct packet *p, __u32 ifindex)
{
	if (to_vip(&p->flow))
		return CLIENT;
	if (lan.inside_ifindex && ifindex == lan.inside_ifindex && from_real_server(&p->flow))
		return REAL_SERVER;
	return STRANGER;
}

struct verdict {
	__u64 bucket; /* counts the packet */
	enum holding holding;
};

INLINE struct verdict decide_by(enum side side, struct packet *p, enum sender sender)
{
	__u64 bucket = sender == CLIENT ? request_bucket(p, side) : reply_bucket(p, side);

	return (struct verdict){ bucket, holding_of(&bucket) };
}

/* As partition.Change.Judge. */
INLINE struct verdict decide(const struct share *s, struct packet *p, enum sender sender)
{
	enum stage stage = plan.differs ? *(volatile enum stage *)&s->stages[plan.slot & 1] : PREPARED;
	struct verdict from = decide_by(FROM, p, sender), to, ruling, other;
	bool to_rules;

	if (stage == PREPARED)
		return from;
	to = decide_by(TO, p, sender);
	/* If both rule and one says OWNED, the other decides. */
	to_rules = stage == SWITCHED || (stage != REVERTED && to.holding != OWNED);
	ruling = to_rules ? to : from;
	other = to_rules ? from : to;
	if (ruling.holding != NOT_HELD || other.holding == NOT_HELD)
		return ruling;
	return (struct verdict){ p->class == REST ? other.bucket : ruling.bucket, IN_MOTION };
}

/* Judges a whole packet, or a first fragment. */
INLINE enum fate judge_flow(const struct share *s, struct packet *p, enum sender sender)
{
	struct verdict v = decide(s, p, sender);
	enum fate fate = FOREIGN;

	count_in_bucket(&(__u64){ v.bucket }, p->class, v.holding);
	if (v.holding == OWNED)
		fate = ACCEPTED;
	else if (v.holding == IN_MOTION)
		fate = judge_in_motion(p);
	return fate == ACCEPTED && !leased(s) ? LAPSED : fate;
}

/* Each fragment books an interval, at most a burst ahead. A race lets in one more for each CPU. */
INLINE bool within_fragment_limit(__u64 *next_fragment)
{
	__u64 t = now();

	if (*next_fragment > t + FRAGMENT_BURST)
		return false;
	if (*next_fragment < t)
		*next_fragment = t;
	__sync_fetch_and_add(next_fragment, lan.fragment_interval);
	return true;
}

INLINE struct datagram datagram_of(const struct packet *p)
{
	const __u64 *src = (const __u64 *)&p->flow.src, *dst = (const __u64 *)&p->flow.dst;

	return (struct datagram){ { src[0], src[1] }, { dst[0], dst[1] }, join(p->flow.version, p->datagram) };
}

/*
 * A datagram becomes whole only where its first fragment is admitted. The other
 * directors remember the refusal. Otherwise the later fragments would fill their
 * memory for reassembly, and leave none for their own datagrams.
 */
INLINE enum fate judge_first_fragment(struct share *s, struct packet *p, enum sender sender)
{
	struct datagram d = datagram_of(p);
	enum fate fate = judge_flow(s, p, sender);

	if (fate == ACCEPTED && !within_fragment_limit(&s->next_fragment))
		fate = FLOOD;
	if (fate == ACCEPTED) {
		bpf_map_delete_elem(&refused, &d);
		count(FRAGMENT, 0);
	} else {
		bpf_map_update_elem(&refused, &d, &(struct refusal){ now() + DATAGRAM_REFUSED_FOR, fate }, BPF_ANY);
	}
	return fate;
}

/* A later fragment may overtake the first, so it is admitted unless that was refused. */
INLINE enum fate judge_later_fragment(struct share *s, const struct packet *p)
{
	struct datagram d = datagram_of(p);
	struct refusal *r = bpf_map_lookup_elem(&refused, &d);

	if (r && now() < r->until)
		return r->fate;
	if (!leased(s))
		return LAPSED;
	return within_fragment_limit(&s->next_fragment) ? FRAGMENT : FLOOD;
}

/* Judges a packet to a shared MAC. */
GLOBAL enum fate judge(struct packet *p, enum sender sender)
{
	struct share *s;

	if (!p || !(s = element(&share)))
		return MALFORMED;
	if (p->class == NEIGHBOUR && sender == CLIENT)
		return DISCOVERY;
	if (p->part == WHOLE)
		return judge_flow(s, p, sender);
	return p->part == FIRST_FRAGMENT ? judge_first_fragment(s, p, sender) : judge_later_fragment(s, p);
}

INLINE bool is_shared_mac(__u64 destination)
{
	return destination == lan.shared_mac || destination == lan.second_mac;
}

INLINE bool to_shared_mac(const void *frame)
{
	return is_shared_mac(destination_of(frame));
}

/*
 * Would forward.Relabeler give this frame a shared MAC, if it is for a VIP? Such a frame is judged as it
 * is, which saves rewriting it.
 */
INLINE bool is_for_relabeler(const struct __sk_buff *skb)
{
	return lan.relabeling && skb->pkt_type == PACKET_HOST && !(skb->vlan_present && skb->vlan_tci & VLAN_ID_MASK);
}

/* Has only this director got the frame? One to the second MAC is flooded, and reaches its director anyway. */
INLINE bool is_for_forwarding(const void *frame, const void *end)
{
	return lan.forwards && frame + ETH_HLEN <= end && destination_of(frame) == lan.shared_mac;
}

/*
 * Carries out the fate of a frame to a shared MAC. Frames that we keep go on to other programs.
 * An admitted frame always gets the pass, without which nft.Companion drops it.
 */
INLINE int carry_out(struct __sk_buff *skb, enum fate fate, enum sender sender)
{
	if (fate >= FOREIGN && lan.relabeling != AWAITS_RELABELER)
		return TC_ACT_SHOT;
	if (fate != ACCEPTED && fate != FRAGMENT) {
		if (lan.forwards)
			bpf_skb_change_type(skb, PACKET_OTHERHOST);
		return TC_ACT_UNSPEC;
	}
	skb->priority = lan.pass;
	if (sender == REAL_SERVER) { /* The table's gate admits it. */
		bpf_skb_change_type(skb, PACKET_OTHERHOST);
		return TC_ACT_UNSPEC;
	}
	if (lan.local) /* So it does here. Without the table, this host would reset the others' connections. */
		bpf_skb_change_type(skb, PACKET_OTHERHOST);
	else if (skb->pkt_type != PACKET_HOST)
		bpf_skb_change_type(skb, PACKET_HOST);
	if (lan.is_last)
		return TC_ACT_OK;
	if (lan.forwards || lan.relabeling)
		skb->cb[0] = ADMITTED_BY_FILTER;
	return TC_ACT_UNSPEC;
}

INLINE int enforce(struct __sk_buff *skb, enum fate fate, enum sender sender)
{
	count(fate, skb->len - ETH_HLEN);
	return carry_out(skb, fate, sender);
}

/*
 * Handles a frame for a VIP that is not sent to a shared MAC. A broadcast reaches
 * every director, so none may accept it. A frame to the own MAC reaches no other
 * director, so it is served. Its sender has a stale ARP entry or uses ECMP.
 */
INLINE int handle_other_mac(struct __sk_buff *skb, const struct ethhdr *eth)
{
	struct share *s = element(&share);

	if (!s || skb->pkt_type == PACKET_OTHERHOST)
		return TC_ACT_UNSPEC;
	if (skb->pkt_type != PACKET_HOST) {
		count(BROADCAST, 0);
		return TC_ACT_SHOT;
	}
	s->own_sender = mac(eth->h_source);
	s->own_sent_at = now();
	count(OWN_MAC, 0);
	return TC_ACT_UNSPEC;
}

enum passage { STAYS, MAY_BE_HANDED_ON, RETURNS };

/* Where may a frame go from here? p has its IP header, which ends at the offset at. */
GLOBAL enum passage find_passage(struct __sk_buff *skb, __u64 at, struct packet *p)
{
	const void *frame = START(skb);

	if (!p || !is_for_forwarding(frame, END(skb)))
		return STAYS;
	if (!is_peer(source_of(frame)))
		return MAY_BE_HANDED_ON;
	return p->part == WHOLE && p->flow.proto == IPPROTO_TCP && mark_if_probe(skb, at, p) ? RETURNS : STAYS;
}

/* A probe goes back to its sender, whatever its bucket. */
GLOBAL int return_probe(struct __sk_buff *skb)
{
	const void *frame = START(skb);

	if (frame + ETH_HLEN > END(skb) || !set_macs(skb, source_of(frame), lan.shared_mac))
		return TC_ACT_SHOT;
	return send_back(skb);
}

/*
 * Returns the other directors that need a packet, which has this fate here. During a change of the plan
 * its directors under both plans get it, and their filters decide. Every director gets a fragment.
 */
GLOBAL __u32 find_directors(struct packet *p, enum fate fate)
{
	struct peers *others = element(&peers);
	__u32 set;

	if (!p || !others || fate == MALFORMED || fate == DISCOVERY)
		return 0;
	if (p->part != WHOLE) {
		if (now() >= others->routes_end)
			return heir_of(p);
		return within_fragment_limit(&others->next_fragment) ? others->all : 0;
	}
	set = directors_under(p, FROM, lan.local);
	if (plan.differs)
		set |= directors_under(p, TO, lan.local);
	if (set || fate == ACCEPTED || now() < others->routes_end)
		return set;
	return heir_of(p);
}

/* Sends copies of a packet to the other directors that need it, and returns whether there are any. */
GLOBAL int hand_on(struct __sk_buff *skb, struct packet *p, enum fate fate)
{
	struct totals *t;
	__u32 set, copies;

	if (!p || !(set = find_directors(p, fate)))
		return false;
	copies = send_copies(skb, set, lan.shared_mac);
	if (!(t = element(&totals)))
		return false;
	if (p->part == WHOLE) {
		t->forwarded += copies;
		barrier(); /* or clang computes the offset */
	} else {
		t->copied += copies;
	}
	return copies != 0;
}

/* Handles any frame. p is zeroed memory to read it into. */
GLOBAL int read_and_handle(struct __sk_buff *skb, struct packet *p)
{
	struct cursor c = { skb, ETH_HLEN, skb->len };
	enum sender sender;
	enum fate fate;
	enum passage passage;

	if (!p)
		return TC_ACT_UNSPEC;
	c.header = &p->header;
	if (!read_ip(&c, skb->protocol, p) || bpf_skb_load_bytes(skb, 0, &p->header.eth, ETH_HLEN))
		return TC_ACT_UNSPEC;
	if (!is_shared_mac(mac(p->header.eth.h_dest))) {
		if (!to_vip(&p->flow))
			return TC_ACT_UNSPEC;
		if (!is_for_relabeler(skb))
			return handle_other_mac(skb, &p->header.eth);
	}
	sender = sender_of(p, skb->ifindex);
	if (sender == STRANGER)
		return TC_ACT_UNSPEC;
	passage = lan.forwards ? find_passage(skb, c.at, p) : STAYS;
	if (passage == RETURNS)
		return return_probe(skb);
	if (read_payload(skb, c.at, c.end, p))
		fate = judge(p, sender);
	else
		fate = p->part == WHOLE ? MALFORMED : PIECE;
	/* A packet that has gone to its director does not count as dropped. */
	if (passage == MAY_BE_HANDED_ON && hand_on(skb, p, fate) && fate == FOREIGN && p->part == WHOLE)
		return TC_ACT_SHOT;
	return enforce(skb, fate, sender);
}

GLOBAL int handle(struct __sk_buff *skb)
{
	struct packet p;

	__builtin_memset(&p, 0, sizeof(p));
	return read_and_handle(skb, &p);
}

/* A frame as either hook has it. */
struct frame {
	void *data, *data_end; /* the linear part */
	__u32 length;
	__u32 ifindex;
	bool takes_any_mac; /* not only a shared one */
	bool in_tc;         /* only then is there an skb */
	const struct __sk_buff *skb;
};

/* A glance is all that decides most frames. */
struct glance {
	enum { UNUSUAL, UNRELATED, IN_BUCKET } result;
	enum class class;
	enum sender sender;
	__u32 bucket;
};

INLINE bool is_linear(const struct frame *f, const void *header, __u64 size)
{
	return header + size <= f->data_end;
}

/* Reads a transport header in place. */
INLINE bool glance_at_transport(const struct frame *f, const struct cursor *c, const union transport *h, struct packet *p)
{
	if (p->flow.proto == IPPROTO_TCP) {
		if (!has(c, sizeof(h->tcp)) || !is_linear(f, h, sizeof(h->tcp)))
			return false;
		if (h->tcp.flags == PROBE_FLAGS && h->ports.dst == bpf_htons(PROBE_PORT))
			return false;
		p->class = class_of_tcp(&h->tcp);
	} else if (p->flow.proto == IPPROTO_SCTP) {
		if (!has(c, sizeof(h->sctp)) || !is_linear(f, h, sizeof(h->sctp)))
			return false;
		p->class = class_of_sctp(&h->sctp);
	} else if (!has(c, sizeof(h->ports))) {
		return false;
	}
	p->flow.ports = h->ports;
	p->flow.has_ports = true;
	return true;
}

INLINE struct glance glance_at_ip(const struct frame *f, __u8 version, bool is_plain)
{
	const __u64 ip_length = version == 4 ? sizeof(struct iphdr) : sizeof(struct ipv6hdr);
	struct cursor c = { NULL, ETH_HLEN, f->length };
	const void *ip = f->data + ETH_HLEN;
	const struct pair *pair;
	struct packet p = {};
	enum sender sender;

	if (!is_linear(f, ip, ip_length + sizeof(struct ports)))
		return (struct glance){ UNUSUAL };
	if (!(version == 4 ? parse_ipv4(&c, ip, &p) : parse_ipv6(&c, ip, &p)))
		return (struct glance){ UNUSUAL };
	if (is_plain && !to_inline_vip(&p.flow))
		return (struct glance){ UNRELATED };
	if (!f->takes_any_mac && !to_shared_mac(f->data)) {
		if (!is_plain && !to_vip(&p.flow))
			return (struct glance){ UNRELATED };
		if (!f->in_tc || !is_for_relabeler(f->skb))
			return (struct glance){ UNUSUAL };
	}
	if (c.at != ETH_HLEN + ip_length || !is_usual(&p) || !glance_at_transport(f, &c, ip + ip_length, &p))
		return (struct glance){ UNUSUAL };
	if (is_plain) {
		/* The compiler needs far fewer steps for a division that it knows. This one is the default. */
		if (plan.standard.from.sense == SRC_PORT && plan.standard.from.method == BY_HASH)
			return (struct glance){ IN_BUCKET, p.class, CLIENT, bucket_of(&p.flow, &(struct division){ SRC_PORT, BY_HASH }) };
		barrier(); /* Reading the addresses again keeps them off the stack. */
		version == 4 ? set_ipv4(&p.flow, ip) : set_ipv6(&p.flow, ip);
		return (struct glance){ IN_BUCKET, p.class, CLIENT, bucket_of(&p.flow, &plan.standard.from) };
	}
	sender = sender_of(&p, f->ifindex);
	if (sender == STRANGER)
		return (struct glance){ UNRELATED };
	if (sender == CLIENT) {
		pair = pair_of_request(&p.flow);
	} else {
		p.flow = mirror(&p.flow);
		pair = pair_of_reply(&p.flow) ?: &plan.by_address;
	}
	if (plan.differs && pair->differs) /* A service that is changing has two buckets. */
		return (struct glance){ UNUSUAL };
	return (struct glance){ IN_BUCKET, p.class, sender, bucket_of(&p.flow, &pair->from) };
}

/*
 * Finds the bucket of a usual packet without IP options, if its headers are linear. All of
 * this is inlined, once for each family, so the packet's fields stay in registers.
 */
INLINE struct glance glance(const struct frame *f)
{
	const struct ethhdr *eth = f->data;

	if (!is_linear(f, eth, ETH_HLEN))
		return (struct glance){ UNUSUAL };
	if (eth->h_proto == bpf_htons(ETH_P_IP))
		return glance_at_ip(f, 4, false);
	return eth->h_proto == bpf_htons(ETH_P_IPV6) ? glance_at_ip(f, 6, false) : (struct glance){ UNUSUAL };
}

enum { UNDECIDED = TC_ACT_VALUE_MAX + 1 };

INLINE struct frame frame_of(const struct __sk_buff *skb)
{
	return (struct frame){ (void *)(long)skb->data, (void *)(long)skb->data_end, skb->len, skb->ifindex, .in_tc = true, .skb = skb };
}

INLINE void count_forwarded(void)
{
	struct totals *t = element(&totals);

	if (t)
		t->forwarded++;
}

/* Hands a frame on without a copy, if it can. owner is the result of owner_of. */
GLOBAL int hand_on_in_tc(struct __sk_buff *skb, __u64 owner)
{
	if (!lan.forwards || !address_to_owner(START(skb), END(skb), owner, lan.shared_mac))
		return UNDECIDED;
	count_forwarded();
	return send_back(skb);
}

/*
 * The same in the driver.
 *
 * BUG(vlan): A card that strips VLAN tags hides them from XDP. A tagged frame for a virtual address
 * then reaches its director without the tag.
 */
GLOBAL int hand_on_in_xdp(struct xdp_md *xdp, __u64 owner)
{
	if (!lan.forwards || !address_to_owner(START(xdp), END(xdp), owner, lan.shared_mac))
		return XDP_PASS;
	count_forwarded();
	return XDP_TX;
}

INLINE int enforce_glance(struct __sk_buff *skb, struct glance g)
{
	enum holding holding;
	struct totals *t;
	struct share *s;
	__u64 bucket;

	if (g.result != IN_BUCKET)
		return g.result == UNRELATED ? TC_ACT_UNSPEC : UNDECIDED;
	bucket = g.bucket;
	if ((holding = holding_of(&bucket)) == IN_MOTION)
		return UNDECIDED;
	if (holding != OWNED) {
		if (is_for_forwarding(START(skb), END(skb)))
			return hand_on_in_tc(skb, owner_of(&bucket));
		count_in_bucket(&bucket, g.class, NOT_HELD);
		return enforce(skb, FOREIGN, g.sender);
	}
	/* Other directors may still have connections in our bucket. */
	if (lan.forwards && lan.local && is_held_elsewhere(&bucket))
		return UNDECIDED;
	if (!(s = element(&share)) || !(t = element(&totals)) || !leased_by_clock_in(t, s))
		return UNDECIDED;
	count_in(t, ACCEPTED, (__u64)skb->len - ETH_HLEN);
	count_in_bucket(&bucket, g.class, OWNED);
	return carry_out(skb, ACCEPTED, g.sender);
}

/* A shortcut for handle. It does not call that, since both stacks together exceed 512 bytes. */
GLOBAL int handle_at_a_glance(struct __sk_buff *skb)
{
	struct frame f = frame_of(skb);

	return enforce_glance(skb, glance(&f));
}

/*
 * The same for a plain plan. That needs no lookups in maps, across which fields would have to
 * be kept on the stack. Each family has a function, and so the registers, to itself.
 */
GLOBAL int handle_plain_ipv4(struct __sk_buff *skb)
{
	struct frame f = frame_of(skb);

	return enforce_glance(skb, glance_at_ip(&f, 4, true));
}

GLOBAL int handle_plain_ipv6(struct __sk_buff *skb)
{
	struct frame f = frame_of(skb);

	return enforce_glance(skb, glance_at_ip(&f, 6, true));
}

INLINE int handle_plain(struct __sk_buff *skb)
{
	if (skb->protocol == bpf_htons(ETH_P_IP))
		return handle_plain_ipv4(skb);
	return skb->protocol == bpf_htons(ETH_P_IPV6) ? handle_plain_ipv6(skb) : TC_ACT_UNSPEC;
}

INLINE int handle_if_undecided(struct __sk_buff *skb, int verdict)
{
	if (skb->len == REVOCATION_SIZE)
		look_for_revocation_in_skb(skb);
	return verdict == UNDECIDED ? handle(skb) : verdict;
}

/* The fast path gets only the clients' admitted packets. */
INLINE int forward_if_admitted(struct __sk_buff *skb, int verdict)
{
	int fast;

	if (verdict == TC_ACT_SHOT || skb->priority != lan.pass || skb->pkt_type != PACKET_HOST)
		return verdict;
	fast = forward_in_tc(skb);
	if (fast == TC_ACT_REDIRECT)
		skb->priority = 0;
	return fast == TC_ACT_UNSPEC ? verdict : fast;
}

/*
 * saru_admit runs at the ingress of traffic control. Only this program lets a packet reach the host.
 * It has a form for each shortcut, and each form has a twin with the fast path. load.go selects one,
 * because the verifier checks all code that a program refers to, even where constants rule it out.
 */
#define ADMIT_PROGRAMS(name, shortcut)                                               \
	SEC("tc") int name(struct __sk_buff *skb)                                    \
	{                                                                            \
		return handle_if_undecided(skb, shortcut);                           \
	}                                                                            \
	SEC("tc") int name##_fast(struct __sk_buff *skb)                             \
	{                                                                            \
		return forward_if_admitted(skb, handle_if_undecided(skb, shortcut)); \
	}

ADMIT_PROGRAMS(saru_admit, handle_at_a_glance(skb))
ADMIT_PROGRAMS(saru_admit_plain, handle_plain(skb))
ADMIT_PROGRAMS(saru_admit_changing, UNDECIDED)

INLINE int refuse(const __u64 *bucket, enum class class, __u32 length)
{
	count_in_bucket(bucket, class, NOT_HELD);
	count(FOREIGN, length - ETH_HLEN);
	return XDP_DROP;
}

/*
 * Runs in the driver, if asked for. It drops usual packets of other directors'
 * buckets before the kernel allocates an sk_buff, and leaves the rest to saru_admit.
 */
SEC("xdp.frags")
int saru_refuse(struct xdp_md *xdp)
{
	__u32 length = bpf_xdp_get_buff_len(xdp);
	struct glance g = glance(&(struct frame){ (void *)(long)xdp->data, (void *)(long)xdp->data_end, length, xdp->ingress_ifindex });
	__u64 bucket = g.bucket;

	if (g.result != IN_BUCKET || holding_of(&bucket) != NOT_HELD)
		return XDP_PASS;
	return refuse(&bucket, g.class, length);
}

/*
 * Takes the place of saru_refuse if the fast path uses XDP. That gets the packets of our buckets
 * while the lease is live. In mode single they still have the interface's own MAC. Where directors
 * forward, a frame to the master's MAC must not count, since the master sends it here once more.
 * The master also hands usual packets on from here.
 */
SEC("xdp.frags")
int saru_refuse_fast(struct xdp_md *xdp)
{
	__u32 length = bpf_xdp_get_buff_len(xdp);
	struct frame f = { START(xdp), END(xdp), length, xdp->ingress_ifindex, .takes_any_mac = !lan.forwards };
	struct glance g = glance(&f);
	__u64 bucket = g.bucket;
	enum holding holding;
	struct share *s;
	int verdict;

	if (g.result != IN_BUCKET) {
		/* saru_admit may see this frame only after the driver has handled the next ones. */
		if (length == REVOCATION_SIZE)
			look_for_revocation(START(xdp), END(xdp));
		return XDP_PASS;
	}
	holding = holding_of(&bucket);
	if (holding == NOT_HELD && is_for_forwarding(f.data, f.data_end))
		return hand_on_in_xdp(xdp, owner_of(&bucket));
	if (holding == NOT_HELD && to_shared_mac(f.data))
		return refuse(&bucket, g.class, length);
	if (holding != OWNED || g.sender != CLIENT || !(s = element(&share)) || !leased(s))
		return XDP_PASS;
	verdict = forward_in_xdp(xdp);
	if (verdict == XDP_TX) {
		count_in_bucket(&bucket, g.class, OWNED);
		count(ACCEPTED, length - ETH_HLEN);
	}
	return verdict;
}

char _license[] SEC("license") = "Apache-2.0";
