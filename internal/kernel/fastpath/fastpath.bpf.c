//go:build ignore

// clang: -mcpu=v2

/*
 * The programs of the fast path; doc.go says what must hold. Run "make bpf" after a change.
 * partition/bpf/filter.bpf.c lists the verifier's rules for a loader without CAP_PERFMON.
 */
#include "forward.h"

/* A packet of this length fits every route, also with a tunnel's header: the least path MTU is 552. */
#define ALWAYS_FITS 512

/*
 * Reads a leaving packet into c->packet, and its headers into c->action. Returns DIRECT or TUNNEL, or
 * FREE if we could not repeat what was done. Without DF the kernel numbers a tunnel's packets, by a
 * counter that no program can read (ip_select_ident_segs in include/net/ip.h).
 */
INLINE enum fast_state read_departure(const void *frame, const void *end, struct fast_cpu *c)
{
	const struct ipv6hdr *ipv6 = frame + ETH_HLEN;
	const struct iphdr *ipv4 = frame + ETH_HLEN;
	const struct ethhdr *eth = frame;

	if ((void *)(ipv4 + 1) > end)
		return FREE;
	__builtin_memcpy(c->action.macs, (const __u32 *)frame, sizeof(c->action.macs));
	if (eth->h_proto == bpf_htons(ETH_P_IP) && ipv4->protocol == IPPROTO_IPIP) {
		if (*(__u8 *)ipv4 != IPV4_WITHOUT_OPTIONS || ipv4->frag_off != DONT_FRAGMENT || ipv4->id != 0)
			return FREE;
		c->action.outer.ipv4 = *ipv4;
		return read_ipv4_packet(ipv4 + 1, end, &c->packet) ? TUNNEL : FREE;
	}
	if (eth->h_proto == bpf_htons(ETH_P_IPV6) && (void *)(ipv6 + 1) <= end && ipv6->nexthdr == IPPROTO_IPV6) {
		c->action.outer.ipv6 = *ipv6;
		return read_ipv6_packet(ipv6 + 1, end, &c->packet) ? TUNNEL : FREE;
	}
	return read_frame(eth, end, &c->packet) ? DIRECT : FREE;
}

/* Is this the watched packet, with one hop less and otherwise unchanged? */
INLINE bool is_watched(const struct fast_entry *e, const struct fast_packet *p)
{
	return e->state == WATCHED && e->fingerprint == p->fingerprint && e->treatment == p->treatment + 1 && has_flow(e, &p->flow);
}

INLINE bool is_target(struct fast_cpu *c)
{
	const struct fast_flow *f = &c->packet.flow;

	c->target.bits = 8 * (sizeof(c->target) - sizeof(c->target.bits));
	c->target.version = f->version;
	c->target.protocol = f->protocol;
	c->target.address[0] = f->service[0];
	c->target.address[1] = f->service[1];
	c->target.port = f->ports >> 16;
	return bpf_map_lookup_elem(&fast_targets, &c->target);
}

/* Completes the entry of c->packet if that is the watched one, and returns whether it was. */
SEPARATE bool store_action(struct fast_cpu *c, enum fast_state method, __u32 ingress, bool turns_back)
{
	struct fast_entry *e = find_slot(c);
	bool is_stored;
	__u64 now;

	if (!e || e->state != WATCHED || !is_target(c))
		return false;
	now = bpf_ktime_get_coarse_ns();
	bpf_spin_lock(&e->lock);
	/* The entry keeps the generation in which the packet arrived, since IPVS decided after that. */
	is_stored = is_watched(e, &c->packet) && now < e->until;
	if (is_stored) {
		e->state = method;
		e->until = now + ENTRY_LIFETIME;
		e->action = c->action;
		e->ingress = ingress;
		e->turns_back = turns_back;
		e->longest = c->packet.length > ALWAYS_FITS ? c->packet.length : ALWAYS_FITS;
	}
	bpf_spin_unlock(&e->lock);
	return is_stored;
}

/* Notes what was done with a watched packet. is_card says that XDP_TX would reach this interface. */
INLINE int learn(struct __sk_buff *skb, bool is_card)
{
	enum fast_state method;
	struct fast_cpu *c;

	if (skb->tc_index == FORWARDED || !skb->ingress_ifindex || skb->gso_size || skb->vlan_present || !(c = this_cpu()))
		return TC_ACT_UNSPEC;
	method = read_departure(START(skb), END(skb), c);
	if (method == FREE || !is_steady(&c->packet))
		return TC_ACT_UNSPEC;
	c->action.egress = skb->ifindex;
	if (store_action(c, method, skb->ingress_ifindex, is_card && skb->ingress_ifindex == skb->ifindex))
		c->learned++;
	return TC_ACT_UNSPEC;
}

/* One of these two runs at the egress of each interface. */
SEC("tc")
int saru_learn(struct __sk_buff *skb)
{
	return learn(skb, false);
}

SEC("tc")
int saru_learn_card(struct __sk_buff *skb)
{
	return learn(skb, true);
}

/* These two are for mode routed, in which every packet is admitted. */
SEC("tc")
int saru_fast_tc(struct __sk_buff *skb)
{
	return skb->pkt_type == PACKET_HOST ? forward_in_tc(skb) : TC_ACT_UNSPEC;
}

SEC("xdp.frags")
int saru_fast_xdp(struct xdp_md *xdp)
{
	return forward_in_xdp(xdp);
}

char _license[] SEC("license") = "Apache-2.0";
