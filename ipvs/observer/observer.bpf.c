//go:build ignore

// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
/*
 * Reports IPVS connections as they come, change and go, and lists the table.
 *
 * IPVS calls every function that is traced here through a pointer, so no
 * compiler can inline it away. The programs only read.
 */
#include <stdbool.h>
#include <linux/bpf.h>
#include <linux/in.h>
#include <bpf/bpf_helpers.h>
#include <bpf/bpf_core_read.h>
#include <bpf/bpf_tracing.h>

#include "record.h"
#include "window.h"

/* The kernel lets only programs under the GPL read its memory. */
char _license[] SEC("license") = "GPL";

/* ---- Events ---- */

struct {
	__uint(type, BPF_MAP_TYPE_RINGBUF);
	__uint(max_entries, 16 << 20); /* 123,000 records */
} events SEC(".maps");

__u64 lost; /* events that found the ring full */

/*
 * This function is global, so that the verifier checks it once in a program and
 * not on each path to each call. A global function can take no kernel pointer.
 * It returns 0 if the event is lost.
 */
__noinline int report_address(__u64 address, __u32 kind, __u64 restart)
{
	if (write_record(&events, address, kind, restart))
		return 1;
	__sync_fetch_and_add(&lost, 1);
	return 0;
}

static __always_inline void report(const struct ip_vs_conn *cp, enum kind kind, __u64 restart)
{
	report_address(address_of(cp), kind, restart);
}

/* ---- Refreshes ---- */

#define REFRESH (10 * hz)

/* Established TCP connections come by the million, and have this timeout by default. */
#define LONG_TIMEOUT (900 * hz)
#define LONG_REFRESH (30 * hz)

/* An active entry is reported once a period, well before peers would expire it. */
static __always_inline __u64 period_of(const struct ip_vs_conn *cp)
{
	__u64 quarter = cp->timeout / 4 + 1;

	if (cp->timeout >= LONG_TIMEOUT)
		return LONG_REFRESH;
	return quarter < REFRESH ? quarter : REFRESH;
}

/*
 * Is this the entry's first packet in the present period? The timer still
 * dates from the packet before, so no state is needed. The client's port shifts
 * the periods, which spreads the reports.
 */
static __always_inline bool refresh_due(const struct ip_vs_conn *cp)
{
	__u64 now = bpf_jiffies64();
	__u64 idle = now - (cp->timer.expires - cp->timeout);

	return idle > (now + cp->cport) % period_of(cp);
}

/* The last reports of the few entries whose timers cannot tell. */
struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, 1 << 14);
	__type(key, __u32);	/* cookie */
	__type(value, __u64);	/* jiffies */
} reported SEC(".maps");

static __always_inline bool once_in(__u64 period, const struct ip_vs_conn *cp)
{
	__u32 cookie = cookie_of(address_of(cp));
	__u64 now = bpf_jiffies64(), *last = bpf_map_lookup_elem(&reported, &cookie);

	if (last && now - *last < period)
		return false;
	bpf_map_update_elem(&reported, &cookie, &now, BPF_ANY);
	return true;
}

/* ---- Controlling entries: templates, and FTP's control connections ---- */

/* The longest chain is data connection -> control connection -> template. */
#define MAX_CONTROL 2

/* A closed control connection may have lost its key to a new one, and must not speak for that. */
static __always_inline bool holds_its_key(const struct ip_vs_conn *ct)
{
	return BPF_CORE_READ(ct, flags) & IP_VS_CONN_F_TEMPLATE ||
	       BPF_CORE_READ(ct, protocol) != IPPROTO_TCP ||
	       BPF_CORE_READ(ct, state) == IP_VS_TCP_S_ESTABLISHED;
}

/* These entries see no packets, but live as long as cp does. */
static __always_inline void report_controlling(const struct ip_vs_conn *cp, enum kind kind)
{
	const struct ip_vs_conn *ct = cp->control;

	for (int depth = 0; ct && depth < MAX_CONTROL; depth++, ct = ct->control) {
		if (ct->flags & IP_VS_CONN_F_TEMPLATE)
			report(ct, (kind == NEW || kind == STATE) && ct->n_control.counter > 1 ? UPDATE : kind, 0);
		else if (holds_its_key(ct))
			report(ct, UPDATE, ct->timeout);
	}
}

/* Each datagram of a one-packet service restarts the template's timer, and is counted there. */
static __always_inline void report_one_packet_template(const struct ip_vs_conn *ct, bool changed)
{
	bool due = once_in(period_of(ct), ct);

	if (!ct->in_pkts.counter)
		report(ct, NEW, 0);
	else if (changed || due)
		report(ct, changed ? STATE : UPDATE, 0);
}

/* ---- Packets ---- */

/*
 * Is this the first packet since the entry was injected? The backup thread sets
 * in_pkts to sync_threshold, which must be 0 (ip_vs_sync.c, ip_vs_proc_conn).
 * Only the client's packets raise it again.
 */
static __always_inline bool adopted(const struct ip_vs_conn *cp, int direction)
{
	return !cp->in_pkts.counter && (direction == IP_VS_DIR_INPUT || once_in(hz, cp));
}

/*
 * Reports what a packet did to its entry. IPVS has yet to forward the packet,
 * count it and restart the timer (ip_vs_core.c, ip_vs_in_hook).
 */
static __always_inline int packet(const struct ip_vs_conn *cp, int direction, bool changed, bool control_changed)
{
	enum kind kind;

	if (cp->ipvs->net->net_cookie != netns)
		return 0;
	if (cp->flags & IP_VS_CONN_F_ONE_PACKET) {
		if (cp->control)
			report_one_packet_template(cp->control, control_changed);
		return 0;
	}

	if (!timer_pending(cp))
		kind = NEW;
	else if (adopted(cp, direction))
		kind = ADOPTED;
	else if (changed)
		kind = STATE;
	else if (control_changed || refresh_due(cp))
		kind = UPDATE;
	else
		return 0;

	report(cp, kind, cp->timeout);
	if (kind != STATE || control_changed)
		report_controlling(cp, kind);
	return 0;
}

/* The states before the transition that this CPU is in. */
struct before {
	const void *cp;
	__u16 state, control_state;
};

struct {
	__uint(type, BPF_MAP_TYPE_PERCPU_ARRAY);
	__uint(max_entries, 1);
	__type(key, __u32);
	__type(value, struct before);
} transitions SEC(".maps");

static __always_inline struct before *this_cpu(void)
{
	return bpf_map_lookup_elem(&transitions, &(__u32){ 0 });
}

static __always_inline __u16 control_state(const struct ip_vs_conn *cp)
{
	return cp->control ? cp->control->state : 0;
}

static __always_inline int enter(const struct ip_vs_conn *cp)
{
	struct before *b = this_cpu();

	if (b)
		*b = (struct before){ cp, cp->state, control_state(cp) };
	return 0;
}

static __always_inline int leave(const struct ip_vs_conn *cp, int direction)
{
	struct before *b = this_cpu();
	bool unknown;

	if (!b)
		return 0;
	/* Another packet may interrupt a local client's. Then assume a change. */
	unknown = b->cp != cp;
	barrier_var(cp); /* or clang reads through b->cp, whose type the verifier does not know */
	b->cp = NULL;
	return packet(cp, direction, unknown || b->state != cp->state,
		      unknown || b->control_state != control_state(cp));
}

/* IPVS calls state_transition for every packet of these protocols, in both directions. */
#define TRACE_TRANSITIONS(proto)						\
	SEC("fentry/" #proto "_state_transition")				\
	int BPF_PROG(proto##_enter, struct ip_vs_conn *cp)			\
	{									\
		return enter(cp);						\
	}									\
	SEC("fexit/" #proto "_state_transition")				\
	int BPF_PROG(proto##_leave, struct ip_vs_conn *cp, int direction)	\
	{									\
		return leave(cp, direction);					\
	}

TRACE_TRANSITIONS(udp)
TRACE_TRANSITIONS(sctp)

/* AH and ESP have no states. They keep the entry of ISAKMP alive (ip_vs_proto_ah_esp.c). */
SEC("fexit/ah_esp_conn_in_get")
int BPF_PROG(ipsec_in, void *ipvs, int af, void *skb, void *iph, struct ip_vs_conn *found)
{
	return found ? packet(found, IP_VS_DIR_INPUT, false, false) : 0;
}

SEC("fexit/ah_esp_conn_out_get")
int BPF_PROG(ipsec_out, void *ipvs, int af, void *skb, void *iph, struct ip_vs_conn *found)
{
	return found ? packet(found, IP_VS_DIR_OUTPUT, false, false) : 0;
}

/* ---- TCP ---- */

/*
 * TCP has most of the packets, and entering a program costs more than running it.
 * So one program does without the state before the transition: the timer still
 * dates from that state, and the connection's slot may have it (window.h).
 */

/* No packet causes a record of this kind. */
#define NO_EVENT LISTED

/* No state that leads to ESTABLISHED has a longer timeout (ip_vs_proto_tcp.c, tcp_timeouts). */
#define MAX_HANDSHAKE_TIMEOUT (120 * hz)
/* A client gives up before it has sent more SYNs. */
#define MAX_HANDSHAKE_PACKETS 16

/* Decides the event of a connection that has lost its slot. left is the time on its timer. */
static __always_inline enum kind guess_event(const struct ip_vs_conn *cp, long left)
{
	if (is_closed_state(cp->state))
		return left > (long)cp->timeout ? STATE : UPDATE;
	/* With so short a timeout, the timer never rules out a handshake. */
	if (cp->state == IP_VS_TCP_S_ESTABLISHED && cp->timeout <= MAX_HANDSHAKE_TIMEOUT + REFRESH &&
	    cp->in_pkts.counter > MAX_HANDSHAKE_PACKETS)
		return NO_EVENT;
	return STATE;
}

static __always_inline enum kind event_of(const struct ip_vs_conn *cp, int direction, const struct slot *s, __u32 cookie, long left)
{
	enum kind kind;

	if (!timer_pending(cp))
		return NEW;
	if (adopted(cp, direction))
		return ADOPTED;
	if (cp->state == IP_VS_TCP_S_ESTABLISHED && left > (long)MAX_HANDSHAKE_TIMEOUT)
		kind = NO_EVENT;
	else if (s->cookie != cookie)
		kind = guess_event(cp, left);
	else if (s->state != cp->state)
		kind = STATE;
	else
		kind = is_late(s, cookie) ? UPDATE : NO_EVENT;
	return kind == NO_EVENT && refresh_due(cp) ? UPDATE : kind;
}

SEC("fexit/tcp_state_transition")
int BPF_PROG(tcp_leave, struct ip_vs_conn *cp, int direction, struct sk_buff *skb)
{
	long left = cp->timer.expires - bpf_jiffies64();
	__u64 address = 0;
	enum kind kind;
	struct slot *s;
	__u32 cookie;
	bool brief;

	/* Nearly all packets end here. */
	if (cp->state == IP_VS_TCP_S_ESTABLISHED && left > (long)MAX_HANDSHAKE_TIMEOUT && cp->in_pkts.counter && !refresh_due(cp))
		return 0;
	if (cp->ipvs->net->net_cookie != netns)
		return 0;

	/* This is address_of, but the verifier replaces the call by a load. */
	bpf_get_func_arg(ctx, 0, &address);
	cookie = cookie_of(address);
	s = slot_of(cookie);
	kind = event_of(cp, direction, s, cookie, left);
	if (kind == NO_EVENT)
		return 0;
	brief = kind != UPDATE && track_change(s, cookie, cp, direction, skb);
	/* The refresh of an open connection needs no slot. */
	if (report_address(address, kind | (brief ? BRIEF : 0), cp->timeout) && !brief &&
	    (kind != UPDATE || cp->state != IP_VS_TCP_S_ESTABLISHED))
		note_reported(s, cookie, cp->state);
	/* The end of a handshake marks the template as assured. */
	if (kind != STATE || cp->state == IP_VS_TCP_S_ESTABLISHED)
		report_controlling(cp, kind);
	return 0;
}

/* ---- Expiry ---- */

/* An entry that controls others gets another minute (ip_vs_conn.c, expire_later). */
SEC("fentry/ip_vs_conn_expire")
int BPF_PROG(postponed, struct timer_list *timer)
{
	const struct ip_vs_conn *cp = conn_of(timer, ip_vs_conn, timer);

	if (BPF_CORE_READ(cp, n_control.counter) && holds_its_key(cp))
		report(cp, UPDATE, 60 * hz);
	return 0;
}

/*
 * Is this a closed TCP connection that this director served? Most entries of a busy
 * director are, and its mirror lacks the brief ones.
 */
static __always_inline bool was_closed_here(const struct ip_vs_conn *cp)
{
	/* A template's states are those below FIN_WAIT. */
	return is_closed_state(BPF_CORE_READ(cp, state)) && BPF_CORE_READ(cp, protocol) == IPPROTO_TCP &&
	       BPF_CORE_READ(cp, in_pkts.counter);
}

/*
 * Has the time of a closed TCP connection run out? Most entries end so on every director.
 * A flush stops the timer before it is due (ip_vs_conn.c, ip_vs_conn_del).
 */
static __always_inline bool is_closed_and_due(const struct ip_vs_conn *cp)
{
	return is_closed_state(BPF_CORE_READ(cp, state)) && BPF_CORE_READ(cp, protocol) == IPPROTO_TCP &&
	       (long)(BPF_CORE_READ(cp, timer.expires) - bpf_jiffies64()) <= 0;
}

/*
 * Every entry comes here exactly once, an RCU grace period after it left the table.
 * The mirrors' copies of a closed connection expire by themselves. So its end is
 * reported only by the director that served it, and not once that has been busy.
 */
SEC("fentry/ip_vs_conn_rcu_free")
int BPF_PROG(freed, struct rcu_head *head)
{
	const struct ip_vs_conn *cp = conn_of(head, ip_vs_conn, rcu_head);

	if (!is_closed_and_due(cp) || (!window.was_open && BPF_CORE_READ(cp, in_pkts.counter)))
		report(cp, EXPIRED, 0);
	return 0;
}

/* ---- The table. User space runs locate and list itself. ---- */

/* Keeps ip_vs loaded. On Linux 6.1 only an attached program does; any cold function serves. */
SEC("fentry/ip_vs_genl_set_daemon")
int anchor(void *ctx)
{
	return 0;
}

static void **table; /* the heads of its chains */
__u32 buckets;
static struct net___resizable *observed; /* user space keeps this namespace alive */

#define READ_SYMBOL(dst, name) ({						\
	char symbol[] = name;							\
	__u64 address = 0;							\
	bpf_kallsyms_lookup_name(symbol, sizeof(symbol), 0, &address) ?:	\
		bpf_probe_read_kernel(dst, sizeof(*(dst)), (void *)address);	\
})

/*
 * Finds the fixed table, which stays in place while ip_vs is loaded, or else the
 * caller's namespace, which leads to the resizable one. Returns an errno.
 */
SEC("syscall")
int locate(void *ctx)
{
	if (resizable) {
		struct task_struct___resizable *caller = (void *)bpf_get_current_task();

		return -BPF_CORE_READ_INTO(&observed, caller, nsproxy, net_ns);
	}
	return -(READ_SYMBOL(&table, "ip_vs_conn_tab") ?: READ_SYMBOL(&buckets, "ip_vs_conn_tab_size"));
}

struct {
	__uint(type, BPF_MAP_TYPE_RINGBUF);
	__uint(max_entries, 4 << 20);
} listed SEC(".maps");

/* A step visits a bucket or a node. A slice ends with the chain in which it passes SLICE steps. */
#define SLICE		512
#define MAX_STEPS	(1 << 23) /* the limit of bpf_loop */

/* Where list begins, and afterwards where it has ended. As cursor in dump.go. */
struct {
	__u32 generation;	/* tells a resizable table from its successors */
	__u32 bucket;
	__u32 passed;		/* nodes of its chain */
} cursor;

bool omit_closed; /* list leaves out the entries for which was_closed_here holds */

/*
 * Finds the namespace's present table, and rewinds the cursor if that belongs to
 * an earlier one. Returns false during a resize, when entries move between two
 * tables. A resize sets new_tbl an RCU grace period before the first move
 * (ip_vs_conn.c, conn_resize_work_handler), so none can begin within a slice.
 */
static __always_inline bool find_resizable_table(void)
{
	struct net___resizable *net = observed;
	struct netns_ipvs___resizable *ipvs = BPF_CORE_READ(net, ipvs);
	__u32 generation = BPF_CORE_READ(ipvs, conn_tab_changes.counter);
	struct ip_vs_rht___resizable *t = BPF_CORE_READ(ipvs, conn_tab);

	buckets = 0;
	if (!t)
		return true;
	if (BPF_CORE_READ(t, new_tbl) != t)
		return false;
	/* The kernel installs a table before it counts the change. The table's ID covers that moment. */
	generation ^= BPF_CORE_READ(t, table_id);
	if (generation != cursor.generation)
		cursor = (typeof(cursor)){ .generation = generation };
	table = BPF_CORE_READ(t, buckets);
	buckets = BPF_CORE_READ(t, size);
	return true;
}

/* Returns the entry of a chain's node, or NULL for the second node of an LVS-NAT entry. */
static __always_inline const struct ip_vs_conn *conn_of_node(void *node)
{
	struct ip_vs_conn_hnode___resizable *hn;

	if (!resizable)
		return conn_of(node, ip_vs_conn___fixed, c_list);
	hn = node - bpf_core_field_offset(struct ip_vs_conn_hnode___resizable, node);
	return BPF_CORE_READ(hn, dir) ? NULL : conn_of(hn, ip_vs_conn___resizable, hn0);
}

static __always_inline void *next_node(void *node)
{
	struct hlist_bl_node___resizable *locked = node;
	struct hlist_node *plain = node;

	if (resizable)
		return BPF_CORE_READ(locked, next);
	return BPF_CORE_READ(plain, next);
}

struct walk {
	void *node;	/* next in this chain */
	__u32 skip;	/* nodes that an earlier slice has listed */
};

enum { CONTINUE, STOP };

/* In a resizable table this bit of a chain's head is its lock (include/linux/list_bl.h). */
#define HEAD_LOCK 1UL

static __always_inline void begin_chain(struct walk *w, __u32 skip)
{
	unsigned long head;

	bpf_probe_read_kernel(&head, sizeof(head), &table[cursor.bucket]);
	w->node = (void *)(head & ~HEAD_LOCK);
	w->skip = skip;
	cursor.passed = 0;
}

static long step(__u32 steps, struct walk *w)
{
	const struct ip_vs_conn *cp;
	void *node = w->node;

	if (!node) {
		if (++cursor.bucket >= buckets)
			return STOP;
		begin_chain(w, 0);
		return steps < SLICE ? CONTINUE : STOP;
	}
	cp = cursor.passed >= w->skip ? conn_of_node(node) : NULL;
	if (cp && !(omit_closed && was_closed_here(cp)) && !write_record(&listed, (__u64)cp, LISTED, 0))
		return STOP;
	cursor.passed++;
	w->node = next_node(node);
	return CONTINUE;
}

/* The results of list. As listResult in dump.go. */
enum { LIST_MORE, LIST_DONE, LIST_RESIZING };

/*
 * Lists a slice of the table. It ends within a chain only if the ring is full.
 * The kernel holds the RCU read lock meanwhile (net/bpf/test_run.c).
 */
SEC("raw_tp")
int list(void *ctx)
{
	struct walk w;

	if (resizable && !find_resizable_table())
		return LIST_RESIZING;
	if (cursor.bucket >= buckets)
		return LIST_DONE;
	begin_chain(&w, cursor.passed);
	bpf_loop(MAX_STEPS, step, &w, 0);
	return cursor.bucket < buckets ? LIST_MORE : LIST_DONE;
}
