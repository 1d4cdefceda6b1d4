/*
 * Forwards a packet as IPVS forwarded an earlier one of its flow (ip_vs_dr_xmit, ip_vs_tunnel_xmit
 * and their IPv6 forms in net/netfilter/ipvs/ip_vs_xmit.c). The caller must have admitted the packet.
 */
#pragma once

#include <linux/if_packet.h>
#include <linux/pkt_cls.h>

#include "cache.h"

/* This value of tc_index spares a forwarded packet the lookup at the egress. */
#define FORWARDED 0xfa57

#define START(ctx) ((void *)(long)(ctx)->data)
#define END(ctx) ((void *)(long)(ctx)->data_end)

/* Returns the checksum of a header without options (RFC 1071). It is 0 if the header has the right one. */
INLINE __u16 sum_ipv4_header(const struct iphdr *ip)
{
	const __u32 *word = (const __u32 *)ip;
	__u64 sum = (__u64)word[0] + word[1] + word[2] + word[3] + word[4];

	sum = (sum & 0xffff) + (sum >> 16);
	sum = (sum & 0xffff) + (sum >> 16);
	return ~(sum + (sum >> 16));
}

/* Would ip_rcv drop the packet? It trims a frame that is too long, and so do we. */
INLINE bool is_damaged(const void *frame, const void *end, __u32 frame_length, const struct fast_packet *p)
{
	const struct iphdr *ip = frame + ETH_HLEN;

	if (frame_length < ETH_HLEN + p->length || (void *)(ip + 1) > end)
		return true;
	return p->flow.version == 4 && sum_ipv4_header(ip) != 0;
}

/* As INET_ECN_encapsulate in include/net/inet_ecn.h. */
INLINE __u8 encapsulate_ecn(__u8 outer, __u8 inner)
{
	inner &= ECN_MASK;
	return (outer & ~ECN_MASK) | (inner == ECN_CE ? ECN_ECT0 : inner);
}

INLINE void decrease_ttl(struct iphdr *ip)
{
	__u32 check = ip->check + bpf_htons(0x0100);

	ip->check = check + (check >= 0xffff);
	ip->ttl--;
}

INLINE bool write_ipv4(struct iphdr *first, const void *end, const struct fast_cpu *c, enum fast_state method)
{
	struct iphdr *inner = first + 1;

	if ((void *)(first + 1) > end)
		return false;
	if (method == DIRECT) {
		decrease_ttl(first);
		return true;
	}
	if ((void *)(inner + 1) > end)
		return false;
	decrease_ttl(inner);
	*first = c->action.outer.ipv4;
	first->tos = encapsulate_ecn(c->action.outer.ipv4.tos, inner->tos);
	first->tot_len = bpf_htons(sizeof(*first) + c->packet.length);
	first->check = 0;
	asm volatile("" : : : "memory"); /* The sum reads the header as words. */
	first->check = sum_ipv4_header(first);
	return true;
}

INLINE bool write_ipv6(struct ipv6hdr *first, const void *end, const struct fast_cpu *c, enum fast_state method)
{
	struct ipv6hdr *inner = first + 1;

	if ((void *)(first + 1) > end)
		return false;
	if (method == DIRECT) {
		first->hop_limit--;
		return true;
	}
	if ((void *)(inner + 1) > end)
		return false;
	inner->hop_limit--;
	*first = c->action.outer.ipv6;
	/* The byte has the low half of the traffic class, and the beginning of the flow label. */
	first->flow_lbl[0] = encapsulate_ecn(first->flow_lbl[0] >> 4, inner->flow_lbl[0] >> 4) << 4 | (first->flow_lbl[0] & 0x0f);
	first->payload_len = bpf_htons(c->packet.length);
	return true;
}

/* Writes all headers, and counts the packet. For a tunnel the frame has room for the outer header already. */
INLINE bool write_headers(void *frame, const void *end, struct fast_cpu *c, enum fast_state method)
{
	bool is_ipv4 = c->packet.flow.version == 4;

	if (frame + ETH_HLEN > end)
		return false;
	__builtin_memcpy((__u32 *)frame, c->action.macs, sizeof(c->action.macs));
	((struct ethhdr *)frame)->h_proto = is_ipv4 ? bpf_htons(ETH_P_IP) : bpf_htons(ETH_P_IPV6);
	c->packets++;
	c->bytes += c->packet.length;
	return is_ipv4 ? write_ipv4(frame + ETH_HLEN, end, c, method) : write_ipv6(frame + ETH_HLEN, end, c, method);
}

INLINE int outer_length_of(const struct fast_packet *p)
{
	return p->flow.version == 4 ? sizeof(struct iphdr) : sizeof(struct ipv6hdr);
}

/*
 * A network card may have summed the whole packet (CHECKSUM_COMPLETE), and a veth passes that sum on.
 * Headers of IPv4 sum to 0 before and after the change, but those of IPv6 do not.
 */
INLINE void correct_ipv6_sum(struct __sk_buff *skb, enum fast_state method)
{
	__u32 change = ~(__u32)bpf_htons(1); /* of the hop limit */
	struct ipv6hdr *outer = START(skb) + ETH_HLEN;

	if (method == TUNNEL && (void *)(outer + 1) <= END(skb))
		change = bpf_csum_diff(NULL, 0, (__be32 *)outer, sizeof(*outer), change);
	bpf_csum_update(skb, change);
}

/* Runs at the ingress of traffic control. Returns TC_ACT_UNSPEC for a packet that goes on to IPVS. */
GLOBAL int forward_in_tc(struct __sk_buff *skb)
{
	struct fast_cpu *c = this_cpu();
	enum fast_state method;
	__u64 encapsulation;

	if (!c || skb->vlan_present || !read_frame(START(skb), END(skb), &c->packet))
		return TC_ACT_UNSPEC;
	/*
	 * IPVS is cheap for merged packets, and knows how to split them. Like any that is too long, one takes
	 * the next packets along. They would overtake it, since a card's whole batch comes here first.
	 */
	if (skb->gso_size)
		c->packet.length = ~0U;
	c->arrival = (struct fast_arrival){ IN_TC, skb->ifindex };
	method = find_action(c);
	if (method == FREE || is_damaged(START(skb), END(skb), skb->len, &c->packet))
		return TC_ACT_UNSPEC;
	if (skb->len > ETH_HLEN + c->packet.length && bpf_skb_change_tail(skb, ETH_HLEN + c->packet.length, 0))
		return TC_ACT_UNSPEC;
	encapsulation = c->packet.flow.version == 4 ? BPF_F_ADJ_ROOM_ENCAP_L3_IPV4 : BPF_F_ADJ_ROOM_ENCAP_L3_IPV6;
	if (method == TUNNEL && bpf_skb_adjust_room(skb, outer_length_of(&c->packet), BPF_ADJ_ROOM_MAC, encapsulation))
		return TC_ACT_UNSPEC;
	if (!write_headers(START(skb), END(skb), c, method))
		return TC_ACT_SHOT;
	if (c->packet.flow.version == 6)
		correct_ipv6_sum(skb, method);
	skb->tc_index = FORWARDED;
	return bpf_redirect(c->action.egress, 0);
}

/*
 * Removes what follows the packet in its frame, and fills a short frame up with zeros. A driver does the latter
 * for the frames of IPVS, but some, such as bnxt, do not for XDP_TX. A tunnel's header makes any frame long enough.
 */
static __always_inline bool renew_padding(struct xdp_md *xdp, int padded_length, int length, enum fast_state method)
{
	if (bpf_xdp_adjust_tail(xdp, length - padded_length))
		return false;
	return method == TUNNEL || length >= ETH_ZLEN || !bpf_xdp_adjust_tail(xdp, ETH_ZLEN - length);
}

/* Runs in the driver. Returns XDP_PASS for a packet that goes on to traffic control. */
GLOBAL int forward_in_xdp(struct xdp_md *xdp)
{
	const __u16 *destination = START(xdp);
	struct fast_cpu *c = this_cpu();
	enum fast_state method;
	__u32 length;

	if (!c || !read_frame((void *)destination, END(xdp), &c->packet))
		return XDP_PASS;
	c->arrival.mac = destination[0] | (__u64)destination[1] << 16 | (__u64)destination[2] << 32;
	c->arrival.ifindex = xdp->ingress_ifindex;
	method = find_action(c);
	if (method == FREE)
		return XDP_PASS;
	length = bpf_xdp_get_buff_len(xdp);
	if (is_damaged(START(xdp), END(xdp), length, &c->packet))
		return XDP_PASS;
	if (length > ETH_HLEN + c->packet.length && !renew_padding(xdp, length, ETH_HLEN + c->packet.length, method))
		return XDP_PASS;
	if (method == TUNNEL && bpf_xdp_adjust_head(xdp, -outer_length_of(&c->packet)))
		return XDP_PASS;
	return write_headers(START(xdp), END(xdp), c, method) ? XDP_TX : XDP_DROP;
}
