/* Reads the packets that the fast path knows: TCP and UDP, unfragmented and without IP options. */
#pragma once

#include <stdbool.h>
#include <linux/bpf.h>
#include <linux/if_ether.h>
#include <linux/in.h>
#include <linux/ip.h>
#include <linux/ipv6.h>
#include <bpf/bpf_endian.h>
#include <bpf/bpf_helpers.h>

#define INLINE static __always_inline
#define GLOBAL __noinline
/* Such a function has the registers to itself, and so needs no stack. Unlike a global one it can take a map's key. */
#define SEPARATE static __noinline

#define DONT_FRAGMENT bpf_htons(0x4000)
#define IPV4_WITHOUT_OPTIONS 0x45

enum { FLAG_FIN = 0x01, FLAG_SYN = 0x02, FLAG_RST = 0x04, FLAG_ACK = 0x10 };
enum { ECN_MASK = 3, ECN_ECT0 = 2, ECN_CE = 3 }; /* RFC 3168 */

struct udp_header { __u32 ports, length_and_checksum; };
struct tcp_header {
	__u32 ports, seq, ack;
	union {
		struct { __u8 offset, flags; };
		__u32 flags_and_window;
	};
	__u32 checksum_and_urgent;
};

/* An IPv4 address is the first four bytes, and the others are 0. */
struct fast_flow {
	__u64 client[2], service[2];
	union {
		struct { __u32 ports; __u16 version, protocol; };
		__u64 ports_and_protocol;
	};
};

struct fast_packet {
	struct fast_flow flow;
	/* The fields that change what IPVS or a firewall does: TTL in the low byte, DSCP and DF. */
	__u32 treatment;
	__u32 length; /* from the IP header on */
	__u32 flags;  /* TCP's; a datagram has FLAG_ACK */
	/* This tells the flow's packets apart, and changes if a firewall rewrites the packet. */
	__u32 fingerprint;
};

/* A plain sum would miss a change for which the checksum makes up. */
INLINE __u32 mix(__u32 fingerprint, __u32 word)
{
	return fingerprint * 65599 + word;
}

/* Reads what follows the IP header. length is what that leaves of the packet, and id its identification. */
INLINE bool read_tcp_or_udp(const void *header, const void *end, long length, __u32 id, struct fast_packet *p)
{
	const struct tcp_header *tcp = header;
	const struct udp_header *udp = header;
	__u32 fingerprint = id << 16 | length;

	if (p->flow.protocol == IPPROTO_TCP) {
		if (header + sizeof(*tcp) > end || length < (long)sizeof(*tcp))
			return false;
		p->flow.ports = tcp->ports;
		p->flags = tcp->flags;
		fingerprint = mix(mix(fingerprint, tcp->seq), tcp->ack);
		fingerprint = mix(mix(fingerprint, tcp->flags_and_window), tcp->checksum_and_urgent);
	} else {
		if (p->flow.protocol != IPPROTO_UDP || header + sizeof(*udp) > end || length < (long)sizeof(*udp))
			return false;
		p->flow.ports = udp->ports;
		p->flags = FLAG_ACK;
		fingerprint = mix(fingerprint, udp->length_and_checksum);
		barrier_var(fingerprint); /* or clang merges the two last reads into one at a variable offset */
	}
	p->fingerprint = fingerprint;
	return true;
}

INLINE bool read_ipv4_packet(const struct iphdr *ip, const void *end, struct fast_packet *p)
{
	if ((void *)(ip + 1) > end || *(__u8 *)ip != IPV4_WITHOUT_OPTIONS || ip->frag_off & ~DONT_FRAGMENT)
		return false;
	p->flow.client[0] = ip->saddr;
	p->flow.client[1] = 0;
	p->flow.service[0] = ip->daddr;
	p->flow.service[1] = 0;
	p->flow.version = 4;
	p->flow.protocol = ip->protocol;
	p->treatment = ip->frag_off << 16 | (ip->tos & ~ECN_MASK) << 8 | ip->ttl;
	p->length = bpf_ntohs(ip->tot_len);
	return read_tcp_or_udp(ip + 1, end, (long)p->length - sizeof(*ip), ip->id, p);
}

INLINE __u8 traffic_class_of(const struct ipv6hdr *ip)
{
	return ip->priority << 4 | ip->flow_lbl[0] >> 4;
}

INLINE bool read_ipv6_packet(const struct ipv6hdr *ip, const void *end, struct fast_packet *p)
{
	const __u64 *addresses = (const __u64 *)&ip->saddr;

	if ((void *)(ip + 1) > end || ip->version != 6)
		return false;
	p->flow.client[0] = addresses[0];
	p->flow.client[1] = addresses[1];
	p->flow.service[0] = addresses[2];
	p->flow.service[1] = addresses[3];
	p->flow.version = 6;
	p->flow.protocol = ip->nexthdr;
	p->treatment = (traffic_class_of(ip) & ~ECN_MASK) << 8 | ip->hop_limit;
	p->length = sizeof(*ip) + bpf_ntohs(ip->payload_len);
	return read_tcp_or_udp(ip + 1, end, bpf_ntohs(ip->payload_len), 0, p);
}

/* Reads the packet in a frame's linear part. */
INLINE bool read_frame(const struct ethhdr *eth, const void *end, struct fast_packet *p)
{
	if ((void *)(eth + 1) > end)
		return false;
	if (eth->h_proto == bpf_htons(ETH_P_IP))
		return read_ipv4_packet((void *)(eth + 1), end, p);
	return eth->h_proto == bpf_htons(ETH_P_IPV6) && read_ipv6_packet((void *)(eth + 1), end, p);
}

/* Does the packet leave the state of its IPVS connection as it is? */
INLINE bool is_steady(const struct fast_packet *p)
{
	return (p->flags & (FLAG_FIN | FLAG_SYN | FLAG_RST | FLAG_ACK)) == FLAG_ACK;
}
