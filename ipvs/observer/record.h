/* SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0 */
/* Records: a connection as user space reads it (record.go). */
#pragma once

#include "ip_vs.h"

/* As usersync.Kind. */
enum kind { LISTED, NEW, STATE, UPDATE, ADOPTED, EXPIRED };

struct record {
	__u64			stamp;			/* ns of CLOCK_MONOTONIC */
	__u64			timeout, remaining;	/* jiffies */
	union nf_inet_addr	caddr, vaddr, daddr;
	struct ip_vs_seq	in_seq, out_seq;
	__u32			cookie, flags, fwmark, packets;
	__be16			cport, vport, dport;
	__u16			state;
	__u8			kind, protocol, af, daf, bound, pe_len, brief;
};

/* Follows the record if pe_len is not 0. */
struct engine {
	char	name[IP_VS_PENAME_MAXLEN + 1];
	__u8	data[IP_VS_PEDATA_MAXLEN];
};

/* These keep the types in the BTF, where a test reads them. */
const struct record *record_type;
const enum kind *kind_type;

/* Set by the loader. */
volatile const __u64 netns;		/* cookie of the observed network namespace */
volatile const __u64 hz;		/* jiffies a second */
volatile const __u64 cookie_key;	/* random and odd */
volatile const bool resizable;		/* the kernel has a table for each namespace */

/* Set by Listener.SetWindow. */
volatile struct {
	__u32 jiffies;	/* how long a connection counts as young */
	__u32 polled;	/* user space reads the ring by itself, and must not be woken */
	__u32 was_open;	/* polled was ever set */
} window;

/* Added to a kind: the connection has begun and ended within the window (window.h). */
#define BRIEF 0x100

#define NSEC_PER_SEC 1000000000

/* Room for a struct ip_vs_conn, as maxConnSize. It has 288 bytes in Linux 6.12. */
#define MAX_CONN_SIZE 352

/* Turns a pointer into a number. The verifier lets no cast do that. */
static __always_inline __u64 address_of(const struct ip_vs_conn *cp)
{
	__u64 address;

	bpf_probe_read_kernel(&address, sizeof(address), &cp);
	return address;
}

/* Distinguishes entries with one key, without giving their addresses away. */
static __always_inline __u32 cookie_of(__u64 address)
{
	return address * cookie_key >> 32;
}

static __always_inline bool timer_pending(const struct ip_vs_conn *cp)
{
	return cp->timer.entry.pprev;
}

static __always_inline bool is_closed_state(__u16 tcp_state)
{
	return tcp_state >= IP_VS_TCP_S_FIN_WAIT && tcp_state <= IP_VS_TCP_S_LAST_ACK;
}

static __always_inline void fill_fields(struct record *r, const struct ip_vs_conn *cp)
{
	r->protocol	= cp->protocol;
	r->af		= cp->af;
	r->daf		= cp->daf;
	r->caddr	= cp->caddr;
	r->vaddr	= cp->vaddr;
	r->daddr	= cp->daddr;
	r->cport	= cp->cport;
	r->vport	= cp->vport;
	r->dport	= cp->dport;
	r->bound	= cp->dest != NULL;
	r->flags	= cp->flags & ~IP_VS_CONN_F_HASHED;
	r->fwmark	= cp->fwmark;
	r->state	= cp->state;
	r->packets	= cp->in_pkts.counter;
	r->in_seq	= cp->in_seq;
	r->out_seq	= cp->out_seq;
	r->pe_len	= cp->pe_data_len;
}

static __always_inline void fill_times(struct record *r, const struct ip_vs_conn *cp, __u64 restart)
{
	long left = cp->timer.expires - bpf_jiffies64();

	r->timeout = restart ?: cp->timeout;
	if (r->kind == EXPIRED) {
		r->remaining = 0;
		/* Date the end by its timer, so that it precedes a successor with the same key. */
		if (left <= 0)
			r->stamp -= (1 - left) * (NSEC_PER_SEC / hz);
	} else if (restart || !timer_pending(cp)) {
		r->remaining = r->timeout;
	} else {
		r->remaining = left > 0 ? left : 0;
	}
}

static __always_inline void fill_engine(struct engine *e, const struct ip_vs_conn *cp)
{
	const struct ip_vs_pe *pe = cp->pe;

	bpf_probe_read_kernel_str(e->name, sizeof(e->name), BPF_CORE_READ(pe, name));
	bpf_probe_read_kernel(e->data, cp->pe_data_len, cp->pe_data);
}

/*
 * IPVS retires a template whose real server is gone by setting the real port to
 * 65535 (ip_vs_conn.c, ip_vs_check_template). On Linux 7.x it keeps its key, so
 * its records would be taken for those of its successor.
 */
static __always_inline bool is_retired_template(const struct ip_vs_conn *cp)
{
	return cp->flags & IP_VS_CONN_F_TEMPLATE && cp->dport == 0xffff;
}

/* The observed namespace's IPVS, once it was seen. User space keeps the namespace alive. */
static const struct netns_ipvs *observed_ipvs;

static __always_inline bool is_observed(const struct netns_ipvs *ipvs)
{
	if (observed_ipvs)
		return ipvs == observed_ipvs;
	if (BPF_CORE_READ(ipvs, net, net_cookie) != netns)
		return false;
	observed_ipvs = ipvs;
	return true;
}

/*
 * One-packet entries are not worth mirroring. An entry that waits for the
 * client's port (FTP data) has no key yet.
 */
static __always_inline bool wanted(const struct ip_vs_conn *cp)
{
	return !(cp->flags & (IP_VS_CONN_F_ONE_PACKET | IP_VS_CONN_F_NO_CPORT)) && !is_retired_template(cp) &&
	       is_observed(cp->ipvs);
}

/*
 * Writes the record of the entry at address to a ring, if it is wanted. restart
 * is the timeout that the kernel is about to start, or 0. Returns false if the
 * record is lost.
 */
static __always_inline bool write_record(void *ring, __u64 address, __u32 kind, __u64 restart)
{
	/* Stamp first: then the later of two records holds all that the earlier one does. */
	__u64 stamp = bpf_ktime_get_ns();
	__u64 copy[MAX_CONN_SIZE / sizeof(__u64)];
	const struct ip_vs_conn *cp = (void *)copy;
	struct record *r;

	/* One checked read costs less than one for each field. */
	if (bpf_probe_read_kernel(copy, bpf_core_type_size(struct ip_vs_conn), (void *)address))
		return false;
	if (!wanted(cp))
		return true;

	/* A failover or a flush makes these for a whole table. They must leave room for new connections. */
	if ((kind == UPDATE || kind == ADOPTED || kind == EXPIRED) &&
	    bpf_ringbuf_query(ring, BPF_RB_AVAIL_DATA) > bpf_ringbuf_query(ring, BPF_RB_RING_SIZE) / 4 * 3)
		return false;

	if (cp->pe_data_len) {
		r = bpf_ringbuf_reserve(ring, sizeof(*r) + sizeof(struct engine), 0);
		if (r)
			fill_engine((void *)(r + 1), cp);
	} else {
		r = bpf_ringbuf_reserve(ring, sizeof(*r), 0);
	}
	if (!r)
		return false;

	r->kind = kind;
	r->brief = !!(kind & BRIEF);
	r->stamp = stamp;
	r->cookie = cookie_of(address);
	fill_fields(r, cp);
	fill_times(r, cp, restart);
	bpf_ringbuf_submit(r, kind == LISTED || window.polled ? BPF_RB_NO_WAKEUP : 0);
	return true;
}
