/* SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0 */
/*
 * The parts of the kernel's types that observer.bpf.c reads (include/net/ip_vs.h).
 * The loader takes the offsets from the running kernel's BTF, and btf.go checks
 * that each field exists there with this size.
 */
#pragma once

#include <linux/ip_vs.h>
#include <linux/types.h>

#define IP_VS_DIR_INPUT		0
#define IP_VS_DIR_OUTPUT	1
#define IP_VS_TCP_S_ESTABLISHED	1
#define IP_VS_TCP_S_SYN_RECV	3
#define IP_VS_TCP_S_FIN_WAIT	4
#define IP_VS_TCP_S_TIME_WAIT	5
#define IP_VS_TCP_S_CLOSE	6
#define IP_VS_TCP_S_LAST_ACK	8

#define rcu_head callback_head /* as in include/linux/types.h */

/* These two are copied whole. */
union nf_inet_addr { __u32 all[4]; };
struct ip_vs_seq { __u32 init_seq, delta, previous_delta; };

#pragma clang attribute push(__attribute__((preserve_access_index)), apply_to = record)

typedef struct { int counter; } atomic_t;
struct rcu_head { struct rcu_head *next; };
struct hlist_node { struct hlist_node *next, **pprev; };
struct timer_list { struct hlist_node entry; unsigned long expires; };
struct net { __u64 net_cookie; };
struct netns_ipvs { struct net *net; };
struct ip_vs_pe { char *name; };
struct sk_buff { unsigned char *head; __u16 transport_header; };

struct ip_vs_conn {
	struct netns_ipvs	*ipvs;

	__u16			protocol;
	__u8			af, daf;	/* the low byte, where the kernel has two */
	union nf_inet_addr	caddr, vaddr, daddr;
	__be16			cport, vport, dport;
	struct ip_vs_dest	*dest;

	__u32			flags, fwmark;
	__u16			state;
	atomic_t		in_pkts;
	struct timer_list	timer;
	unsigned long		timeout;

	struct ip_vs_conn	*control;
	atomic_t		n_control;

	struct ip_vs_seq	in_seq, out_seq;
	struct ip_vs_pe		*pe;
	char			*pe_data;
	__u8			pe_data_len;

	struct rcu_head		rcu_head;
};

/* Kernels with one table of a fixed size for all network namespaces. */
struct ip_vs_conn___fixed { struct hlist_node c_list; };

/* Kernels with a resizable table for each network namespace. */
struct hlist_bl_node___resizable { struct hlist_bl_node___resizable *next; };

struct ip_vs_conn_hnode___resizable {
	struct hlist_bl_node___resizable	node;
	__u8					dir;	/* 1 in the second node of an LVS-NAT entry */
};

struct ip_vs_conn___resizable { struct ip_vs_conn_hnode___resizable hn0; };

struct ip_vs_rht___resizable {
	void				**buckets;
	struct ip_vs_rht___resizable	*new_tbl;	/* the table itself, except during a resize */
	int				size;
	__u32				table_id;	/* the highest bit, which alternates */
};

struct netns_ipvs___resizable {
	struct ip_vs_rht___resizable	*conn_tab;	/* NULL before the first service or sync thread */
	atomic_t			conn_tab_changes;
};

struct net___resizable { struct netns_ipvs___resizable *ipvs; };
struct nsproxy___resizable { struct net___resizable *net_ns; };
struct task_struct___resizable { struct nsproxy___resizable *nsproxy; };

#pragma clang attribute pop

/* The connection that contains the member at ptr. type is a variant of struct ip_vs_conn. */
#define conn_of(ptr, type, member) \
	((struct ip_vs_conn *)((void *)(ptr) - bpf_core_field_offset(struct type, member)))
