/*
 * Reads the fields that decide a packet, as partition.ParsePacket does.
 *
 * One thing differs. The program runs before reassembly, so it reads the
 * transport header of a first fragment, too.
 */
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

/*
 * The verifier checks a global function once, instead of once for each path that
 * leads to it. In return it wants the pointer arguments tested for NULL.
 */
#define GLOBAL __noinline

/* The verifier needs a bound. There are only four kinds: see is_extension. */
#define MAX_EXTENSIONS 8

#define IPV4_MORE bpf_htons(0x2000)
#define IPV4_OFFSET bpf_htons(0x1fff)
#define IPV6_MORE bpf_htons(0x0001)
#define IPV6_OFFSET bpf_htons(0xfff8)

enum { TCP_SYN = 0x02, TCP_ACK = 0x10, SCTP_INIT = 1, ICMP_HLEN = 8 };

/* Headers on the wire, up to the last field that we need. */
struct ports { __be16 src, dst; };
struct tcp { struct ports ports; __be32 seq; __u8 skipped[5], flags, window[2]; };
struct sctp { __u8 common[12], chunk; };
union transport { struct ports ports; struct tcp tcp; struct sctp sctp; };
struct extension { __u8 next, length; };
struct fragment { __u8 next, reserved; __be16 offset; __be32 id; };

/* An IPv4 address is the first word, and the others are 0. */
struct address { __be32 word[4]; };

/* Returns two words as the processor would read them at once. */
INLINE __u64 join(__u32 low, __u32 high)
{
	return low | (__u64)high << 32;
}

/* A flow is also a key of maps, so it has no holes. */
struct flow {
	struct address src, dst;
	struct ports ports;
	__u8 proto;
	__u8 version; /* of IP; 0 if there is no such flow */
	__u16 has_ports;
} __attribute__((aligned(8)));

enum class { OPEN, REST, NEIGHBOUR }; /* as partition.Class */

union header {
	struct ethhdr eth;
	struct iphdr ipv4;
	struct ipv6hdr ipv6;
	struct fragment fragment;
	struct extension extension;
	struct ports ports;
	struct tcp tcp;
	struct sctp sctp;
	__u8 icmp_type;
};

struct packet {
	struct flow flow;
	struct flow quote; /* of an ICMP error */
	__be32 datagram;   /* a fragment's identification */
	enum { WHOLE, FIRST_FRAGMENT, LATER_FRAGMENT } part;
	enum class class;
	union { /* The stack has no room for both. */
		union header header; /* the last one copied, while the packet is read */
		struct flow request; /* the client's direction, while it is judged */
	};
};

/* A cursor walks through a frame. Offsets count from the Ethernet header. */
struct cursor {
	struct __sk_buff *skb;
	__u64 at, end;
	union header *header;
};

INLINE bool has(const struct cursor *c, __u64 size)
{
	return c->at + size <= c->end;
}

/* Copies the header at the cursor to c->header, and returns false if it is cut off. */
#define PEEK(c, member) peek(c, sizeof((c)->header->member))

INLINE bool peek(const struct cursor *c, __u64 size)
{
	return has(c, size) && bpf_skb_load_bytes(c->skb, c->at, c->header, size) == 0;
}

INLINE bool is_ported(__u8 proto)
{
	return proto == IPPROTO_TCP || proto == IPPROTO_UDP || proto == IPPROTO_SCTP;
}

INLINE bool is_extension(__u8 proto)
{
	return proto == IPPROTO_HOPOPTS || proto == IPPROTO_ROUTING ||
	       proto == IPPROTO_DSTOPTS || proto == IPPROTO_FRAGMENT;
}

/* As partition.ICMPErrors. */
INLINE bool is_icmp_error(__u8 version, __u8 type)
{
	if (version == 4)
		return type == 3 || type == 4 || type == 11 || type == 12;
	return type >= 1 && type <= 4;
}

/* As partition.Neighbours. */
INLINE bool is_neighbour_discovery(__u8 version, __u8 type)
{
	return version == 6 && type >= 133 && type <= 137;
}

INLINE void set_ipv4(struct flow *f, const struct iphdr *ip)
{
	f->version = 4;
	f->proto = ip->protocol;
	f->src.word[0] = ip->saddr;
	f->dst.word[0] = ip->daddr;
}

INLINE void set_ipv6(struct flow *f, const struct ipv6hdr *ip)
{
	f->version = 6;
	f->proto = ip->nexthdr;
	__builtin_memcpy(&f->src, &ip->saddr, sizeof(f->src));
	__builtin_memcpy(&f->dst, &ip->daddr, sizeof(f->dst));
}

/* Ends the cursor where the IP header says. The length is 0 in segments merged beyond 64 KiB. */
INLINE bool set_length(struct cursor *c, __be16 field)
{
	__u64 length = bpf_ntohs(field);

	if (length == 0 && c->end > ETH_HLEN + 0xffff)
		return true;
	if (!has(c, length))
		return false;
	c->end = c->at + length;
	return true;
}

/* Each read or parse function returns false if the packet is malformed or cannot be read. */

INLINE bool parse_ipv4(struct cursor *c, const struct iphdr *ip, struct packet *p)
{
	if (ip->version != 4 || ip->ihl < 5 || !set_length(c, ip->tot_len))
		return false;
	set_ipv4(&p->flow, ip);
	if (ip->frag_off & (IPV4_OFFSET | IPV4_MORE)) {
		p->part = ip->frag_off & IPV4_OFFSET ? LATER_FRAGMENT : FIRST_FRAGMENT;
		p->datagram = ip->protocol << 16 | ip->id;
	}
	c->at += ip->ihl * 4;
	return has(c, 0);
}

INLINE bool parse_ipv6(struct cursor *c, const struct ipv6hdr *ip, struct packet *p)
{
	if (ip->version != 6)
		return false;
	set_ipv6(&p->flow, ip);
	c->at += sizeof(*ip);
	return set_length(c, ip->payload_len);
}

INLINE bool read_ip(struct cursor *c, __be16 ethertype, struct packet *p)
{
	if (ethertype == bpf_htons(ETH_P_IP))
		return PEEK(c, ipv4) && parse_ipv4(c, &c->header->ipv4, p);
	return ethertype == bpf_htons(ETH_P_IPV6) && PEEK(c, ipv6) && parse_ipv6(c, &c->header->ipv6, p);
}

INLINE bool read_fragment_header(struct cursor *c, struct packet *p)
{
	const struct fragment *h = &c->header->fragment;

	if (!PEEK(c, fragment) || p->part != WHOLE) /* a fragment within a fragment */
		return false;
	if (h->offset & (IPV6_OFFSET | IPV6_MORE))
		p->part = h->offset & IPV6_OFFSET ? LATER_FRAGMENT : FIRST_FRAGMENT;
	p->datagram = h->id;
	p->flow.proto = h->next;
	c->at += sizeof(*h);
	return true;
}

INLINE bool read_extension(struct cursor *c, struct packet *p)
{
	if (p->flow.proto == IPPROTO_FRAGMENT)
		return read_fragment_header(c, p);

	const struct extension *h = &c->header->extension;

	if (!PEEK(c, extension))
		return false;
	p->flow.proto = h->next;
	c->at += (h->length + 1) * 8;
	return true;
}

/* Reads an extension header, and returns where the next header is, or 0. */
GLOBAL __u32 skip_extension(struct __sk_buff *skb, __u64 at, __u64 end, struct packet *p)
{
	struct cursor c = { skb, at, end };

	if (!p || p->part == LATER_FRAGMENT)
		return 0;
	c.header = &p->header;
	return read_extension(&c, p) ? c.at : 0;
}

/* An authentication header ends the search, as it does in nftables. */
INLINE bool read_extensions(struct cursor *c, struct packet *p)
{
#pragma unroll /* Linux 6.1 refuses the loop that clang makes of this */
	for (int n = 0; n < MAX_EXTENSIONS; n++) {
		if (!is_extension(p->flow.proto))
			break;
		if (!(c->at = skip_extension(c->skb, c->at, c->end, p)))
			return false;
	}
	if (is_extension(p->flow.proto))
		return false;
	return p->flow.proto != IPPROTO_AH || (p->part != LATER_FRAGMENT && has(c, sizeof(struct extension)));
}

INLINE bool read_ports(struct cursor *c, struct flow *f)
{
	const struct ports *ports = &c->header->ports;

	if (!PEEK(c, ports))
		return false;
	f->ports = *ports;
	f->has_ports = true;
	return true;
}

/* A quote may end anywhere. What is missing stays 0. */
INLINE void quote_ipv4(struct cursor *c, struct flow *quote)
{
	const struct iphdr *ip = &c->header->ipv4;

	if (!PEEK(c, ipv4) || ip->version != 4)
		return;
	set_ipv4(quote, ip);
	c->at += sizeof(*ip);
	if (ip->ihl == 5 && !(ip->frag_off & IPV4_OFFSET) && is_ported(quote->proto))
		read_ports(c, quote);
}

INLINE void quote_ipv6(struct cursor *c, struct flow *quote)
{
	const struct ipv6hdr *ip = &c->header->ipv6;

	if (!PEEK(c, ipv6) || ip->version != 6)
		return;
	set_ipv6(quote, ip);
	c->at += sizeof(*ip);
	if (quote->proto == IPPROTO_FRAGMENT) {
		const struct fragment *h = &c->header->fragment;

		if (!PEEK(c, fragment) || h->offset & IPV6_OFFSET)
			return;
		quote->proto = h->next;
		c->at += sizeof(*h);
	}
	if (is_ported(quote->proto))
		read_ports(c, quote);
}

INLINE __u64 longest_quote(__u8 version)
{
	if (version == 4)
		return sizeof(struct iphdr) + sizeof(struct ports);
	return sizeof(struct ipv6hdr) + sizeof(struct fragment) + sizeof(struct ports);
}

INLINE bool read_icmp(struct cursor *c, struct packet *p)
{
	__u8 version = p->flow.version;

	if (!PEEK(c, icmp_type))
		return p->part == WHOLE;
	if (is_neighbour_discovery(version, c->header->icmp_type))
		p->class = NEIGHBOUR;
	if (!is_icmp_error(version, c->header->icmp_type))
		return true;
	c->at += ICMP_HLEN;
	/* Half a quote could name another owner than a director finds after reassembly. */
	if (p->part == FIRST_FRAGMENT && !has(c, longest_quote(version)))
		return false;
	if (version == 4)
		quote_ipv4(c, &p->quote);
	else
		quote_ipv6(c, &p->quote);
	return true;
}

INLINE enum class class_of_tcp(const struct tcp *h)
{
	return (h->flags & (TCP_SYN | TCP_ACK)) == TCP_SYN ? OPEN : REST;
}

INLINE enum class class_of_sctp(const struct sctp *h)
{
	return h->chunk == SCTP_INIT ? OPEN : REST;
}

INLINE bool read_transport(struct cursor *c, struct packet *p)
{
	if (p->flow.proto == IPPROTO_TCP) {
		if (!PEEK(c, tcp))
			return false;
		p->class = class_of_tcp(&c->header->tcp);
	} else if (p->flow.proto == IPPROTO_SCTP) {
		if (!PEEK(c, sctp))
			return false;
		p->class = class_of_sctp(&c->header->sctp);
	}
	return read_ports(c, &p->flow);
}

/* Nearly all packets are whole, and have their ports right behind the IP header. */
INLINE bool is_usual(const struct packet *p)
{
	return p->part == WHOLE && is_ported(p->flow.proto);
}

/* Reads what follows the IP header and its extensions. */
GLOBAL int read_upper_layer(struct __sk_buff *skb, __u64 at, __u64 end, struct packet *p)
{
	struct cursor c = { skb, at, end };

	if (!p)
		return false;
	c.header = &p->header;
	if (p->part == LATER_FRAGMENT)
		return true;
	/* Fragments come in units of 8 bytes. The next one would replace any beyond that. */
	if (p->part == FIRST_FRAGMENT)
		c.end -= (c.end - c.at) % 8;
	if (is_ported(p->flow.proto))
		return read_transport(&c, p);
	if (p->flow.proto == (p->flow.version == 4 ? IPPROTO_ICMP : IPPROTO_ICMPV6))
		return read_icmp(&c, p);
	return true;
}

/* Reads everything behind the IP header. */
GLOBAL int read_payload(struct __sk_buff *skb, __u64 at, __u64 end, struct packet *p)
{
	struct cursor c = { skb, at, end };

	if (!p || (p->flow.version == 6 && !read_extensions(&c, p)))
		return false;
	return read_upper_layer(skb, c.at, c.end, p);
}
