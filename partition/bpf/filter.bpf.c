//go:build ignore

/*
 * Admits a director's share of the frames to the shared MAC. The two programs
 * are at the end, and doc.go says what must hold. Run "make bpf" after a change.
 */
#include "packet.h"
#include "plan.h"

#include <linux/if_packet.h>
#include <linux/pkt_cls.h>

#define MAX_BUCKETS 4096

/* Times are nanoseconds since the boot, suspends included. */
#define SECOND 1000000000ULL
#define SUPERSEDED_FOR (60 * SECOND)
#define DATAGRAM_REFUSED_FOR SECOND /* short, since senders reuse identifications */
#define FRAGMENT_BURST (SECOND / 4)
#define LONGEST_JIFFY (SECOND / 10) /* 10 ms at most, but jiffies can stall for some ticks */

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
};

CONSTANT struct lan lan;

/* The daemon maps this into its memory. */
struct share {
	/* The daemon writes these. */
	__u64 lease_end;
	enum stage stages[2]; /* by plan.slot */
	enum holding holdings[MAX_BUCKETS];
	/* The program writes these. */
	__u64 next_fragment;
	__u64 own_sender, own_sent_at;
};

struct totals {
	__u64 fates[FATES], bytes;
	struct { __u64 jiffy, time; } reading; /* the last one of the clock: see leased */
};

struct bucket_counts {
	struct { __u64 ours, foreign; } open, rest;
};

struct datagram {
	struct address src, dst;
	__u32 version, id;
};

struct refusal {
	__u64 until, fate;
};

#define MAP(name, kind, entries, key_type, value_type, flags) \
	struct {                                              \
		__uint(type, BPF_MAP_TYPE_##kind);            \
		__uint(max_entries, entries);                 \
		__uint(map_flags, flags);                     \
		__type(key, key_type);                        \
		__type(value, value_type);                    \
	} name SEC(".maps")

MAP(share, ARRAY, 1, __u32, struct share, BPF_F_MMAPABLE);
MAP(totals, PERCPU_ARRAY, 1, __u32, struct totals, 0);
MAP(buckets, PERCPU_ARRAY, MAX_BUCKETS, __u32, struct bucket_counts, 0);
MAP(superseded, LRU_HASH, 65536, struct flow, __u64, 0); /* until when */
MAP(refused, LRU_HASH, 16384, struct datagram, struct refusal, 0);

INLINE void *element(void *array, __u32 index)
{
	return bpf_map_lookup_elem(array, &index);
}

INLINE __u64 now(void)
{
	return bpf_ktime_get_boot_ns();
}

INLINE void count(enum fate fate, __u64 bytes)
{
	struct totals *t = element(&totals, 0);
	__u64 i = fate;

	barrier_var(i); /* keeps the bounds check for the verifier */
	if (t && i < FATES) {
		t->fates[i]++;
		t->bytes += bytes;
	}
}

INLINE void count_in_bucket(__u32 bucket, enum class class, enum holding holding)
{
	struct bucket_counts *n = element(&buckets, bucket);

	if (!n)
		return;
	if (class == REST)
		holding == NOT_HELD ? n->rest.foreign++ : n->rest.ours++;
	else
		holding == OWNED ? n->open.ours++ : n->open.foreign++;
}

INLINE enum holding holding_of(const struct share *s, __u64 bucket)
{
	barrier_var(bucket); /* as in count */
	return bucket < MAX_BUCKETS ? s->holdings[bucket] : NOT_HELD;
}

/*
 * Reading the clock is the dearest step of an admission. So while the lease's end is
 * far, each CPU reads it once a jiffy. The coarse clock would not count a suspend.
 */
INLINE bool leased(const struct share *s)
{
	struct totals *t = element(&totals, 0);
	__u64 jiffy = bpf_jiffies64();

	if (!t)
		return false;
	if (t->reading.jiffy == jiffy && t->reading.time + LONGEST_JIFFY < s->lease_end)
		return true;
	t->reading.jiffy = jiffy;
	t->reading.time = now();
	return t->reading.time < s->lease_end;
}

/*
 * Judges a packet of a bucket in motion. The other director accepts a packet
 * that opens a flow, and then owns that flow. Both accept the older flows.
 */
INLINE enum fate judge_in_motion(const struct packet *p)
{
	struct flow key = p->flow; /* Linux 6.1 takes no key in the argument of a global function */
	__u64 *until;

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
	__u32 bucket; /* counts the packet */
	enum holding holding;
};

INLINE struct verdict decide_by(enum side side, const struct share *s, const struct packet *p, enum sender sender)
{
	__u32 bucket = sender == CLIENT ? request_bucket(p, side) : reply_bucket(p, side);

	return (struct verdict){ bucket, holding_of(s, bucket) };
}

/* As partition.Change.Judge. */
INLINE struct verdict decide(const struct share *s, const struct packet *p, enum sender sender)
{
	enum stage stage = plan.differs ? *(volatile enum stage *)&s->stages[plan.slot & 1] : PREPARED;
	struct verdict from = decide_by(FROM, s, p, sender), to, ruling, other;
	bool to_rules;

	if (stage == PREPARED)
		return from;
	to = decide_by(TO, s, p, sender);
	/* If both rule and one says OWNED, the other decides. */
	to_rules = stage == SWITCHED || (stage != REVERTED && to.holding != OWNED);
	ruling = to_rules ? to : from;
	other = to_rules ? from : to;
	if (ruling.holding != NOT_HELD || other.holding == NOT_HELD)
		return ruling;
	return (struct verdict){ p->class == REST ? other.bucket : ruling.bucket, IN_MOTION };
}

/* Judges a whole packet, or a first fragment. */
INLINE enum fate judge_flow(const struct share *s, const struct packet *p, enum sender sender)
{
	struct verdict v = decide(s, p, sender);
	enum fate fate = FOREIGN;

	count_in_bucket(v.bucket, p->class, v.holding);
	if (v.holding == OWNED)
		fate = ACCEPTED;
	else if (v.holding == IN_MOTION)
		fate = judge_in_motion(p);
	return fate == ACCEPTED && !leased(s) ? LAPSED : fate;
}

/* Each fragment books an interval, at most a burst ahead. A race lets in one more for each CPU. */
INLINE bool within_fragment_limit(struct share *s)
{
	__u64 t = now();

	if (s->next_fragment > t + FRAGMENT_BURST)
		return false;
	if (s->next_fragment < t)
		s->next_fragment = t;
	__sync_fetch_and_add(&s->next_fragment, lan.fragment_interval);
	return true;
}

INLINE struct datagram datagram_of(const struct packet *p)
{
	return (struct datagram){ p->flow.src, p->flow.dst, p->flow.version, p->datagram };
}

/*
 * A datagram becomes whole only where its first fragment is admitted. The other
 * directors remember the refusal. Otherwise the later fragments would fill their
 * memory for reassembly, and leave none for their own datagrams.
 */
INLINE enum fate judge_first_fragment(struct share *s, const struct packet *p, enum sender sender)
{
	struct datagram d = datagram_of(p);
	enum fate fate = judge_flow(s, p, sender);

	if (fate == ACCEPTED && !within_fragment_limit(s))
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
	return within_fragment_limit(s) ? FRAGMENT : FLOOD;
}

/* Judges a packet to a shared MAC. */
GLOBAL enum fate judge(const struct packet *p, enum sender sender)
{
	struct share *s;

	if (!p || !(s = element(&share, 0)))
		return MALFORMED;
	if (p->class == NEIGHBOUR && sender == CLIENT)
		return DISCOVERY;
	if (p->part == WHOLE)
		return judge_flow(s, p, sender);
	return p->part == FIRST_FRAGMENT ? judge_first_fragment(s, p, sender) : judge_later_fragment(s, p);
}

/*
 * Counts the fate of a frame to a shared MAC, and carries it out. Frames that we keep go
 * on to other programs. In mode forward all do, since nft.Forwarder needs the others.
 * An admitted frame always gets the pass, without which nft.Companion drops it.
 */
INLINE int enforce(struct __sk_buff *skb, enum fate fate, enum sender sender)
{
	count(fate, skb->len - ETH_HLEN);
	if (lan.forwards)
		bpf_skb_change_type(skb, PACKET_OTHERHOST);
	if (fate != ACCEPTED && fate != FRAGMENT)
		return fate < FOREIGN || lan.forwards ? TC_ACT_UNSPEC : TC_ACT_SHOT;
	skb->priority = lan.pass;
	if (!lan.forwards) /* The table's gate admits real servers' packets. */
		bpf_skb_change_type(skb, sender == REAL_SERVER ? PACKET_OTHERHOST : PACKET_HOST);
	return TC_ACT_UNSPEC;
}

/* Returns a MAC as a little-endian number. */
INLINE __u64 mac(const void *bytes)
{
	const __u16 *part = bytes;

	return part[0] | (__u64)part[1] << 16 | (__u64)part[2] << 32;
}

INLINE bool to_shared_mac(const struct ethhdr *eth)
{
	return mac(eth->h_dest) == lan.shared_mac || mac(eth->h_dest) == lan.second_mac;
}

/*
 * Handles a frame for a VIP that is not sent to a shared MAC. A broadcast reaches
 * every director, so none may accept it. A frame to the own MAC reaches no other
 * director, so it is served. Its sender has a stale ARP entry or uses ECMP.
 */
INLINE int handle_other_mac(struct __sk_buff *skb, const struct ethhdr *eth)
{
	struct share *s = element(&share, 0);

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

/* Handles any frame. */
GLOBAL int handle(struct __sk_buff *skb)
{
	struct cursor c = { (void *)(long)skb->data, (void *)(long)skb->data_end, skb, ETH_HLEN, skb->len };
	const struct ethhdr *eth = c.data;
	struct packet p = {};
	enum sender sender;

	if (c.data + ETH_HLEN > c.data_end || !read_ip(&c, skb->protocol, &p))
		return TC_ACT_UNSPEC;
	if (!to_shared_mac(eth))
		return to_vip(&p.flow) ? handle_other_mac(skb, eth) : TC_ACT_UNSPEC;
	sender = sender_of(&p, skb->ifindex);
	if (sender == STRANGER)
		return TC_ACT_UNSPEC;
	if (!read_payload(&c, &p))
		return enforce(skb, p.part == WHOLE ? MALFORMED : PIECE, sender);
	return enforce(skb, judge(&p, sender), sender);
}

/* A glance is all that decides most frames. */
struct glance {
	__u32 bucket;
	enum holding holding;
	enum class class;
	enum sender sender;
};

/* Fails for a service that is changing, which has two buckets. */
INLINE bool glance_at_flow(const struct flow *request, const struct pair *pair, struct glance *g)
{
	if (plan.differs && pair->differs)
		return false;
	g->bucket = bucket_of(request, &pair->from);
	return true;
}

INLINE bool glance_at_ip(struct cursor *c, __u16 ethertype, __u32 ifindex, struct glance *g)
{
	struct packet p = {};
	struct flow request;

	if (!read_ip(c, bpf_htons(ethertype), &p) || !is_usual(&p) || !read_transport(c, &p))
		return false;
	g->class = p.class;
	g->sender = sender_of(&p, ifindex);
	if (g->sender == STRANGER)
		return false;
	if (g->sender == CLIENT)
		return glance_at_flow(&p.flow, pair_of_request(&p.flow), g);
	request = mirror(&p.flow);
	return glance_at_flow(&request, pair_of_reply(&request) ?: &plan.by_address, g);
}

/*
 * Succeeds for a usual packet of this share whose headers are linear. All of it is inlined,
 * once for each family, so the packet's fields stay in registers.
 */
INLINE bool glance(struct cursor *c, __u32 ifindex, const struct share *s, struct glance *g)
{
	const struct ethhdr *eth = c->data;
	bool found = false;

	if (c->data + ETH_HLEN > c->data_end || !to_shared_mac(eth))
		return false;
	if (eth->h_proto == bpf_htons(ETH_P_IP))
		found = glance_at_ip(c, ETH_P_IP, ifindex, g);
	else if (eth->h_proto == bpf_htons(ETH_P_IPV6))
		found = glance_at_ip(c, ETH_P_IPV6, ifindex, g);
	if (found)
		g->holding = holding_of(s, g->bucket);
	return found;
}

enum { UNDECIDED = TC_ACT_VALUE_MAX + 1 };

/* A shortcut for handle. It does not call that, since both stacks together exceed 512 bytes. */
GLOBAL int handle_at_a_glance(struct __sk_buff *skb)
{
	struct cursor c = { (void *)(long)skb->data, (void *)(long)skb->data_end, NULL, ETH_HLEN, skb->len };
	struct share *s = element(&share, 0);
	struct glance g;

	if (!s || !glance(&c, skb->ifindex, s, &g) || g.holding == IN_MOTION)
		return UNDECIDED;
	count_in_bucket(g.bucket, g.class, g.holding);
	if (g.holding != OWNED)
		return enforce(skb, FOREIGN, g.sender);
	return enforce(skb, leased(s) ? ACCEPTED : LAPSED, g.sender);
}

/* Runs at the ingress of traffic control. Only this program admits. */
SEC("tc")
int saru_admit(struct __sk_buff *skb)
{
	int verdict = handle_at_a_glance(skb);

	return verdict == UNDECIDED ? handle(skb) : verdict;
}

/*
 * Runs in the driver, if asked for. It drops usual packets of other directors'
 * buckets before the kernel allocates an sk_buff, and leaves the rest to saru_admit.
 */
SEC("xdp.frags")
int saru_refuse(struct xdp_md *xdp)
{
	__u32 length = bpf_xdp_get_buff_len(xdp);
	struct cursor c = { (void *)(long)xdp->data, (void *)(long)xdp->data_end, NULL, ETH_HLEN, length };
	struct share *s = element(&share, 0);
	struct glance g;

	if (!s || !glance(&c, xdp->ingress_ifindex, s, &g) || g.holding != NOT_HELD)
		return XDP_PASS;
	count_in_bucket(g.bucket, g.class, NOT_HELD);
	count(FOREIGN, length - ETH_HLEN);
	return XDP_DROP;
}

char _license[] SEC("license") = "Apache-2.0";
