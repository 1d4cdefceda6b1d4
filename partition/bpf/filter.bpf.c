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

struct lan {
	__u64 shared_mac, inside_mac; /* equal without LVS-NAT */
	__u64 inside_ifindex;         /* 0 without LVS-NAT */
	__u64 fragment_interval;      /* a second, divided by the limit */
};

CONSTANT struct lan lan;

/* The daemon maps this into its memory. */
struct share {
	/* The daemon writes these. */
	__u64 lease_end;
	enum holding holdings[MAX_BUCKETS];
	/* The program writes these. */
	__u64 next_fragment;
	__u64 own_sender, own_sent_at;
};

struct totals {
	__u64 fates[FATES], bytes;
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

INLINE void count_in_bucket(__u32 bucket, const struct packet *p, enum holding holding)
{
	struct bucket_counts *n = element(&buckets, bucket);

	if (!n)
		return;
	if (p->class == REST)
		holding == NOT_HELD ? n->rest.foreign++ : n->rest.ours++;
	else
		holding == OWNED ? n->open.ours++ : n->open.foreign++;
}

INLINE enum holding holding_of(const struct share *s, __u64 bucket)
{
	barrier_var(bucket); /* as in count */
	return bucket < MAX_BUCKETS ? s->holdings[bucket] : NOT_HELD;
}

INLINE bool leased(const struct share *s)
{
	return now() < s->lease_end;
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

INLINE __u32 decide(const struct packet *p, enum sender sender)
{
	return sender == CLIENT ? request_bucket(p) : reply_bucket(p);
}

/* Judges a whole packet, or a first fragment. */
INLINE enum fate judge_flow(const struct share *s, const struct packet *p, enum sender sender)
{
	__u32 bucket = decide(p, sender);
	enum holding holding = holding_of(s, bucket);
	enum fate fate = FOREIGN;

	count_in_bucket(bucket, p, holding);
	if (holding == OWNED)
		fate = ACCEPTED;
	else if (holding == IN_MOTION)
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

/* Counts a fate and carries it out. Frames that we keep go on to other programs. */
INLINE int enforce(struct __sk_buff *skb, enum fate fate, __u64 bytes)
{
	count(fate, bytes);
	if (fate == ACCEPTED || fate == FRAGMENT)
		bpf_skb_change_type(skb, PACKET_HOST);
	return fate < FOREIGN ? TC_ACT_UNSPEC : TC_ACT_SHOT;
}

/* Returns a MAC as a little-endian number. */
INLINE __u64 mac(const void *bytes)
{
	const __u16 *part = bytes;

	return part[0] | (__u64)part[1] << 16 | (__u64)part[2] << 32;
}

INLINE bool to_shared_mac(const struct ethhdr *eth)
{
	return mac(eth->h_dest) == lan.shared_mac || mac(eth->h_dest) == lan.inside_mac;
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
	if (skb->pkt_type != PACKET_HOST)
		return enforce(skb, BROADCAST, 0);
	s->own_sender = mac(eth->h_source);
	s->own_sent_at = now();
	return enforce(skb, OWN_MAC, 0);
}

/* Runs at the ingress of traffic control. Only this program admits. */
SEC("tc")
int saru_admit(struct __sk_buff *skb)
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
		return enforce(skb, p.part == WHOLE ? MALFORMED : PIECE, 0);
	return enforce(skb, judge(&p, sender), skb->len - ETH_HLEN);
}

/*
 * Runs in the driver, if asked for. It drops usual packets of other directors'
 * buckets before the kernel allocates an sk_buff, and leaves the rest to saru_admit.
 */
SEC("xdp.frags")
int saru_refuse(struct xdp_md *xdp)
{
	__u32 length = bpf_xdp_get_buff_len(xdp), bucket;
	struct cursor c = { (void *)(long)xdp->data, (void *)(long)xdp->data_end, NULL, ETH_HLEN, length };
	const struct ethhdr *eth = c.data;
	struct packet p = {};
	enum sender sender;
	struct share *s;

	if (c.data + ETH_HLEN > c.data_end || !to_shared_mac(eth) || !read_ip(&c, eth->h_proto, &p))
		return XDP_PASS;
	sender = sender_of(&p, xdp->ingress_ifindex);
	if (sender == STRANGER || !is_usual(&p) || !read_transport(&c, &p))
		return XDP_PASS;
	bucket = decide(&p, sender);
	s = element(&share, 0);
	if (!s || holding_of(s, bucket) != NOT_HELD)
		return XDP_PASS;
	count_in_bucket(bucket, &p, NOT_HELD);
	count(FOREIGN, length - ETH_HLEN);
	return XDP_DROP;
}

char _license[] SEC("license") = "Apache-2.0";
