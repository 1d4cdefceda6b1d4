/*
 * Hands frames on to the directors that have their buckets, as nft.Forwarder does. Nothing here admits
 * a frame, so no mistake can get a packet accepted twice. routes.go fills the maps.
 *
 * A frame of which one other director needs the only copy is readdressed in place, in tc or XDP:
 * see address_to_owner. Any other is copied in tc: see send_copies.
 */
#pragma once

#include "maps.h"
#include "plan.h"
#include "../../internal/kernel/fastpath/forward.h"

#include <linux/if_packet.h>

#define MAX_PEERS 31 /* nft.MaxPeers */

#define PROBE_SEQ 0x73617275 /* nft.ForwardingProbeSeq */
#define PROBE_PORT 9
#define PROBE_FLAGS 0x04

/* A set of directors has a bit for each slot of peers.macs. */
struct route {
	__u32 open, rest; /* by the packet's class */
	__u32 heir;       /* one director, for the time after peers.routes_end */
	__u32 padding;
	__u64 owner; /* the MAC of the director that needs all packets, if no other needs any; or 0 */
};

struct peers {
	/* The daemon writes these. */
	__u64 routes_end; /* see nft.RoutesTTL */
	__u64 all;
	__u64 macs[MAX_PEERS]; /* 0 in a free slot */
	/* The program writes this. */
	__u64 next_fragment;
};

MAP(routes, ARRAY, MAX_BUCKETS, __u32, struct route, BPF_F_MMAPABLE);
MAP(peers, ARRAY, 1, __u32, struct peers, BPF_F_MMAPABLE);

/* Visits the slots up to the last one of a set. It is unrolled, so that each index is a constant. */
#define FOR_EACH_SLOT(i, set)                                 \
	_Pragma("unroll") for (int i = 0; i < MAX_PEERS; i++) \
		if (!((set) >> i))                            \
			break;                                \
		else

/* Returns a MAC as a little-endian number. */
INLINE __u64 mac(const void *bytes)
{
	const __u16 *part = bytes;

	return part[0] | (__u64)part[1] << 16 | (__u64)part[2] << 32;
}

/* The next three take fewer steps. They rely on the frame's third byte being aligned (NET_IP_ALIGN). */

INLINE __u64 destination_of(const void *frame)
{
	return *(const __u16 *)frame | (__u64)*(const __u32 *)(frame + 2) << 16;
}

INLINE __u64 source_of(const void *frame)
{
	return *(const __u32 *)(frame + 6) | (__u64)*(const __u16 *)(frame + 10) << 32;
}

INLINE void write_macs(void *frame, __u64 destination, __u64 source)
{
	*(__u16 *)frame = destination;
	*(__u32 *)(frame + 2) = destination >> 16;
	*(__u32 *)(frame + 6) = source;
	*(__u16 *)(frame + 10) = source >> 32;
}

/* Is this another director's MAC? Its frames go no further, so that none loops. */
INLINE bool is_peer(__u64 source)
{
	const struct peers *p = element(&peers);
	__u64 all;

	if (!p)
		return false;
	all = p->all;
	FOR_EACH_SLOT(i, all) {
		if (p->macs[i] == source)
			return true;
	}
	return false;
}

/* Do other directors have connections in a bucket? */
INLINE bool is_held_elsewhere(const __u64 *bucket)
{
	const struct route *r = bpf_map_lookup_elem(&routes, bucket);

	return r && r->rest;
}

/* Returns route.owner. */
INLINE __u64 owner_of(const __u64 *bucket)
{
	const struct route *r = bpf_map_lookup_elem(&routes, bucket);

	return r ? r->owner : 0;
}

/*
 * Addresses a frame from this director to the result of owner_of. It changes nothing and returns false
 * if there is no such director, or if the frame comes from a director.
 */
INLINE bool address_to_owner(void *frame, const void *end, __u64 owner, __u64 own_mac)
{
	if (!owner || frame + ETH_HLEN > end || is_peer(source_of(frame)))
		return false;
	write_macs(frame, owner, own_mac);
	return true;
}

/*
 * Sends a readdressed frame out of the interface on which it came. It keeps its VLAN tag. A bond's
 * program of package underlay knows a forwarded frame by the packet type.
 */
INLINE int send_back(struct __sk_buff *skb)
{
	bpf_skb_change_type(skb, PACKET_OTHERHOST);
	skb->tc_index = FORWARDED;
	return bpf_redirect(skb->ifindex, 0);
}

INLINE bool set_macs(struct __sk_buff *skb, __u64 destination, __u64 source)
{
	void *frame = START(skb);

	if (frame + ETH_HLEN > END(skb))
		return false;
	write_macs(frame, destination, source);
	return true;
}

/* Returns the number of copies that it has sent. */
GLOBAL int send_copy(struct __sk_buff *skb, __u64 destination, __u64 own_mac)
{
	if (!destination || !set_macs(skb, destination, own_mac))
		return 0;
	bpf_clone_redirect(skb, skb->ifindex, 0);
	return 1;
}

/* Sends a copy of a frame to each director of a set, and returns their number. The frame keeps its MACs. */
GLOBAL int send_copies(struct __sk_buff *skb, __u64 set, __u64 own_mac)
{
	const struct peers *p = element(&peers);
	const void *frame = START(skb);
	__u64 source;
	int count = 0;

	if (!p || frame + ETH_HLEN > END(skb))
		return 0;
	source = source_of(frame);
	bpf_skb_change_type(skb, PACKET_OTHERHOST); /* as in send_back */
	FOR_EACH_SLOT(i, set) {
		count += send_copy(skb, p->macs[i] * (set >> i & 1), own_mac);
	}
	set_macs(skb, own_mac, source);
	return count;
}

/*
 * Is the TCP header at this offset that of a probe, the one frame of a director that is handed on? Then the
 * halves of its sequence number are swapped, and it gets nft.SourceOfReturnedProbe. That keeps the checksums,
 * and no director hands it on again.
 */
GLOBAL int mark_if_probe(struct __sk_buff *skb, __u64 at, struct packet *p)
{
	struct tcp *h;

	if (!p)
		return false;
	h = &p->header.tcp;
	if (bpf_skb_load_bytes(skb, at, h, sizeof(*h)))
		return false;
	if (h->ports.dst != bpf_htons(PROBE_PORT) || h->flags != PROBE_FLAGS || h->seq != bpf_htonl(PROBE_SEQ))
		return false;
	h->seq = bpf_htonl((__u32)PROBE_SEQ << 16 | PROBE_SEQ >> 16);
	if (bpf_skb_store_bytes(skb, at + offsetof(struct tcp, seq), &h->seq, sizeof(h->seq), 0))
		return false;
	/* The stack has no room for another word. */
	at = ETH_HLEN + (p->flow.version == 4 ? offsetof(struct iphdr, saddr) : offsetof(struct ipv6hdr, saddr));
	if (bpf_skb_load_bytes(skb, at, &h->seq, sizeof(h->seq)))
		return false;
	h->seq = h->seq << 16 | h->seq >> 16;
	return bpf_skb_store_bytes(skb, at, &h->seq, sizeof(h->seq), 0) == 0;
}

/* Returns the directors that need a whole packet under one plan. is_local is nft.Config.Local. */
GLOBAL __u32 directors_under(struct packet *p, enum side side, bool is_local)
{
	const volatile struct route *r;
	__u32 open, rest;
	__u64 bucket;

	if (!p)
		return 0;
	bucket = request_bucket(p, side);
	if (!(r = bpf_map_lookup_elem(&routes, &bucket)))
		return 0;
	open = r->open;
	rest = r->rest;
	/* Each director that may have a connection needs the ICMP errors about it. */
	if (is_local && p->quote.proto == IPPROTO_TCP)
		return open | rest;
	return p->class == REST ? rest : open;
}

/* Returns the director that takes a packet for one whose daemon is gone. All fragments of a datagram get the same. */
INLINE __u32 heir_of(const struct packet *p)
{
	__u64 key = bpf_ntohl(p->flow.src.word[0] ^ p->flow.src.word[3]) % plan.buckets;
	const struct route *r = bpf_map_lookup_elem(&routes, &key);

	return r ? r->heir : 0;
}
