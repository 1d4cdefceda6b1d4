/* SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0 */
/*
 * Remembers the last reported state of some TCP connections, and tells which
 * begin and end within user space's window, so that it need not announce them.
 *
 * With direct routing only the client's FIN passes here, and the server may go
 * on sending for minutes. So the first packet of a closed connection that comes
 * after the window is always reported.
 */
#pragma once

#include "record.h"

enum phase {
	UNTRACKED,
	HANDSHAKE,	/* began at born */
	OPEN,		/* began at born, and first_ack is known */
	REPORTED,	/* user space was told of this state, and not as brief */
};

struct slot {
	__u32	cookie;
	__u16	phase, state;
	__u32	born;		/* jiffies */
	__u32	first_ack;	/* of the packet that ended the handshake */
};

/*
 * A connection takes its slot without asking. The one that loses the slot is
 * then neither brief nor reported, which costs a record and loses nothing.
 */
#define SLOT_BITS 14
static struct slot slots[1 << SLOT_BITS];

static __always_inline struct slot *slot_of(__u32 cookie)
{
	return &slots[cookie >> (32 - SLOT_BITS)];
}

static __always_inline bool is_young(const struct slot *s, __u32 cookie)
{
	return s->cookie == cookie && (s->phase == HANDSHAKE || s->phase == OPEN) &&
	       (__u32)bpf_jiffies64() - s->born < window.jiffies;
}

/*
 * Reads the acknowledgement number of a client's packet. The ports show that the
 * header was found: it may follow IPv6 options, or lie outside the linear data.
 */
static __always_inline bool read_ack(const struct ip_vs_conn *cp, const struct sk_buff *skb, __u32 *ack)
{
	struct { __be16 source, dest; __be32 seq, ack; } th;

	if (bpf_probe_read_kernel(&th, sizeof(th), skb->head + skb->transport_header) ||
	    th.source != cp->cport || th.dest != cp->vport)
		return false;
	*ack = th.ack;
	return true;
}

/* Is the young connection over, now that a packet has put it into a closed state? */
static __always_inline bool has_ended(const struct slot *s, const struct ip_vs_conn *cp, int direction, const struct sk_buff *skb)
{
	__u32 ack;

	/* FTP's data connections outlive their control connection. */
	if (cp->n_control.counter)
		return false;
	switch (cp->state) {
	case IP_VS_TCP_S_CLOSE:
		return true;
	/* A FIN that overtakes the end of the handshake also leads here. */
	case IP_VS_TCP_S_TIME_WAIT:
		return s->phase == OPEN;
	/*
	 * A client's packet leads here only if the server's are not seen. A client
	 * that has acknowledged nothing since the handshake waits for its answer.
	 */
	case IP_VS_TCP_S_FIN_WAIT:
		return direction == IP_VS_DIR_INPUT && s->phase == OPEN && read_ack(cp, skb, &ack) && ack != s->first_ack;
	}
	return false;
}

/* Notes that a packet changed a connection's state. Returns whether the connection is brief. */
static __always_inline bool track_change(struct slot *s, __u32 cookie, const struct ip_vs_conn *cp, int direction, const struct sk_buff *skb)
{
	__u32 ack;

	if (cp->state == IP_VS_TCP_S_SYN_RECV) {
		*s = (struct slot){ cookie, HANDSHAKE, IP_VS_TCP_S_SYN_RECV, bpf_jiffies64() };
		return false;
	}
	if (!is_young(s, cookie))
		return false;
	s->state = cp->state;
	if (cp->state == IP_VS_TCP_S_ESTABLISHED && direction == IP_VS_DIR_INPUT && read_ack(cp, skb, &ack)) {
		s->first_ack = ack;
		s->phase = OPEN;
	}
	return has_ended(s, cp, direction, skb);
}

/* Must a packet be reported although it changed nothing? s is the connection's slot. */
static __always_inline bool is_late(const struct slot *s, __u32 cookie)
{
	return is_closed_state(s->state) && s->phase != REPORTED && !is_young(s, cookie);
}

/* Notes that user space has a report of this state that is not brief. */
static __always_inline void note_reported(struct slot *s, __u32 cookie, __u16 state)
{
	if (state != IP_VS_TCP_S_SYN_RECV && !is_young(s, cookie))
		*s = (struct slot){ cookie, REPORTED, state };
}
