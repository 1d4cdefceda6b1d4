/* SPDX-License-Identifier: GPL-2.0-only */
/* What differs between kernel versions, all in one place. Kbuild has their range. */
#ifndef _USYNC_COMPAT_H
#define _USYNC_COMPAT_H

#include <linux/ftrace.h>
#include <linux/hrtimer.h>
#include <linux/version.h>
#include <net/genetlink.h>
#include <net/ip_vs.h>

/*
 * Events are appended with softirqs off and a spinlock held, which sleeps in a
 * real-time kernel; and timers expire in threads there.
 */
#ifdef CONFIG_PREEMPT_RT
#error "ip_vs_user_sync does not work on a PREEMPT_RT kernel"
#endif

#ifndef CONFIG_KPROBES
#error "ip_vs_user_sync needs a kernel with CONFIG_KPROBES"
#endif

#if !defined(CONFIG_DYNAMIC_FTRACE_WITH_ARGS) && !defined(CONFIG_DYNAMIC_FTRACE_WITH_REGS)
#error "ip_vs_user_sync needs a kernel with CONFIG_DYNAMIC_FTRACE_WITH_ARGS or _REGS"
#endif

/* With arguments the instruction pointer is always there to be set. */
#ifdef CONFIG_DYNAMIC_FTRACE_WITH_ARGS
#define USYNC_FTRACE_FLAGS 0
#else
#define USYNC_FTRACE_FLAGS FTRACE_OPS_FL_SAVE_REGS
#endif

static __always_inline void usync_set_ip(struct ftrace_regs *fregs, unsigned long ip)
{
#if LINUX_VERSION_CODE >= KERNEL_VERSION(6, 2, 0)
	ftrace_regs_set_instruction_pointer(fregs, ip);
#else
	ftrace_instruction_pointer_set(fregs, ip);
#endif
}

/* Who may join a multicast group; the old name served both purposes. */
#ifdef GENL_MCAST_CAP_NET_ADMIN
#define USYNC_GROUP_PERM GENL_MCAST_CAP_NET_ADMIN
#else
#define USYNC_GROUP_PERM GENL_UNS_ADMIN_PERM
#endif

static inline void usync_hrtimer_setup(struct hrtimer *t,
				       enum hrtimer_restart (*fn)(struct hrtimer *))
{
#if LINUX_VERSION_CODE >= KERNEL_VERSION(6, 13, 0)
	hrtimer_setup(t, fn, CLOCK_MONOTONIC, HRTIMER_MODE_REL_PINNED_SOFT);
#else
	hrtimer_init(t, CLOCK_MONOTONIC, HRTIMER_MODE_REL_PINNED_SOFT);
	t->function = fn;
#endif
}

#if LINUX_VERSION_CODE < KERNEL_VERSION(6, 1, 94)
#define timer_delete(t) del_timer(t)
#endif

/* What state_transition gets besides the parameters that all kernels have */
#ifdef USYNC_TRANSITION_HAS_IPH_LEN
#define USYNC_IPH_LEN_PARAM , unsigned int iph_len
#define USYNC_IPH_LEN , iph_len
#else
#define USYNC_IPH_LEN_PARAM
#define USYNC_IPH_LEN
#endif

/* Counts a connection of a real server as active (1) or no longer so (-1). */
static inline void usync_count_active(struct ip_vs_dest *dest, int n)
{
	atomic_add(n, &dest->activeconns);
	/* Newer kernels count all, and take inactive for the rest. */
#ifdef USYNC_DEST_HAS_INACTCONNS
	atomic_sub(n, &dest->inactconns);
#endif
}

/* The attributes of a dump's request */
static inline struct nlattr **usync_dump_attrs(struct netlink_callback *cb)
{
#if LINUX_VERSION_CODE >= KERNEL_VERSION(6, 6, 0)
	return genl_info_dump(cb)->attrs;
#else
	return genl_dumpit_info(cb)->attrs;
#endif
}

#endif
