package nft

import (
	"errors"
	"fmt"
	"maps"
	"time"

	"github.com/google/nftables"
	"golang.org/x/sys/unix"

	"saru/partition"
)

// This file keeps the host from resetting a connection that it does not know, while the
// connection's state may still arrive from syncd or belongs to another director.

// settleChains returns the chains that keep this host from resetting unknown connections in
// the buckets that were passed to Filter.Settle.
func (t *table) settleChains(cfg *Config) []chain {
	if cfg.Backstop {
		return append(t.dropResetChains(cfg), t.dropUnknownSCTPChains()...)
	}
	if cfg.ResetsAtOnce {
		return nil
	}
	return t.dropResetChains(cfg)
}

// dropResetChains returns the chains that drop this host's TCP resets of unknown connections
// in settling buckets. Only the reset shows that a connection is unknown: IPVS also passes
// known connections to the host, if the host is their real server (LocalNode).
func (t *table) dropResetChains(cfg *Config) []chain {
	muted := chain{name: "muted", rules: []exprs{rule(matchToLoopback(), accept())}}
	chains := t.delayResetChains(cfg, &muted) // This comes first, so that the delay runs while a bucket settles.
	for i := range t.families {
		f := t.families[i].reversed()
		muted.rules = append(muted.rules, f.vipRules(goTo("mute_"+f.name))...)
		chains = append(chains, t.dropWhileSettlingChains("mute", f, partition.TCP)...)
	}
	return append(chains, muted, dropResetBaseChain(cfg, goTo(muted.name)))
}

// dropResetBaseChain returns the output hook's chain "mute", which applies action to resets of
// unknown connections. It has only one rule, because the packets that IPVS forwards to real
// servers pass the output hook, too (net/netfilter/ipvs/ip_vs_xmit.c).
//
// With Config.Local the chain is in the postrouting hook, behind the translation of the source
// address. It then also sees the resets of a container that has a published port.
func dropResetBaseChain(cfg *Config, action exprs) chain {
	hook := nftables.ChainHookOutput
	if cfg.Local {
		hook = nftables.ChainHookPostrouting
	}
	return chain{name: "mute", hook: hook, priority: afterIPVSPriority, rules: []exprs{
		rule(matchL4Proto(unix.IPPROTO_TCP), matchUnknownConnReset(), action),
	}}
}

// dropUnknownSCTPChains returns the chains that drop the SCTP packets that IPVS did not take.
// The host's answer would be an ABORT, or an ICMP error if it has no SCTP.
func (t *table) dropUnknownSCTPChains() []chain {
	base := chain{name: "backstop", hook: nftables.ChainHookInput, priority: afterIPVSPriority, rules: []exprs{
		rule(matchFromLoopback(), accept()),
	}}
	var chains []chain
	for i := range t.families {
		f := &t.families[i]
		base.rules = append(base.rules, f.vipRules(rule(matchL4Proto(unix.IPPROTO_SCTP), matchSCTPInit(false), goTo("settle_"+f.name)))...)
		chains = append(chains, t.dropWhileSettlingChains("settle", f, partition.SCTP)...)
	}
	base.rules = append(base.rules, t.exemptProbesFromDelayRules()...)
	return append(chains, base)
}

// dropWhileSettlingChains returns the chains that drop one protocol's packets if their bucket
// settles or their service is changing. The entry chain is name_ip or name_ip6.
func (t *table) dropWhileSettlingChains(name string, f *vipFamily, proto uint8) (chains []chain) {
	chainOf := func(_ uint8, k int) string { return t.flowChainName(name, k, f.ipFamily) }
	for k, p := range t.change.Pairs {
		b, silenced := t.computeBuckets(f.ipFamily, &f.packetLayout, p), rule(incrementCounter(counterResetsSuppressed), drop())
		rules := []exprs{rule(b.underOldPlan, exprs{inSet(t.settlingBuckets, bucketReg)}, silenced)}
		if p.Differs() {
			rules = append(rules, rule(t.matchStage(partition.Prepared), accept()), silenced)
		}
		chains = append(chains, chain{name: chainOf(proto, k), rules: rules})
	}
	return append(chains, chain{name: name + "_" + f.name, rules: t.serviceDispatchRules(f, &f.packetLayout, []uint8{proto}, chainOf)})
}

// Settle protects the buckets' connections for the next d, while their IPVS entries may still
// arrive. In such a settling bucket, packets of unknown connections are dropped instead of
// being answered with a reset; see Config.Backstop. A d of 0 ends the settling. Other buckets
// keep their deadlines. Settle may wait for other programs' transactions, like Apply. It fails
// with ErrGone, or with the kernel's error.
func (f *Filter) Settle(buckets *partition.Set, d time.Duration) error {
	f.writeMu.Lock()
	defer f.writeMu.Unlock()
	// Start from f.settlingUntil and not from the kernel's set. The set resizes itself after
	// each change, and its listing is incomplete meanwhile.
	now := time.Now()
	next := maps.Clone(f.settlingUntil)
	maps.DeleteFunc(next, func(b int, until time.Time) bool { return buckets.Has(b) || until.Sub(now) < time.Millisecond })
	if d >= time.Millisecond {
		for b := range buckets.All() {
			next[b] = now.Add(d)
		}
	}
	var elements []nftables.SetElement
	for b, until := range next {
		elements = append(elements, nftables.SetElement{Key: nativeUint32(uint32(b)), Timeout: until.Sub(now)})
	}
	// Before Linux 6.12, adding an existing element does not renew its timeout.
	f.writeConn.FlushSet(f.table.settlingBuckets)
	if err := f.writeConn.SetAddElements(f.table.settlingBuckets, elements); err != nil {
		return fmt.Errorf("nft: %w", err)
	}
	if err := f.writeConn.Flush(); err != nil && !errors.Is(err, unix.ENOBUFS) {
		return f.wrapError("set settling buckets", err)
	}
	f.readMu.Lock()
	defer f.readMu.Unlock()
	f.settlingUntil = next
	return nil
}

// readSettlingBuckets returns the settling buckets. It reads them until they are as Settle
// left them, at most maxReadAttempts times.
func (f *Filter) readSettlingBuckets() (s partition.Set, err error) {
	for range maxReadAttempts {
		var want partition.Set
		for b, until := range f.settlingUntil {
			if time.Now().Before(until) {
				want.Add(b)
			}
		}
		if s, err = f.readSettlingBucketsOnce(); err == nil && s == want || errors.Is(err, unix.ENOENT) {
			break
		}
	}
	return s, err
}

func (f *Filter) readSettlingBucketsOnce() (partition.Set, error) {
	var s partition.Set
	found, err := f.readConn.GetSetElements(f.table.settlingBuckets)
	if err != nil {
		return s, fmt.Errorf("read set %s: %w", f.table.settlingBuckets.Name, err)
	}
	for _, e := range found {
		b, err := f.parseBucketKey(e.Key)
		if err != nil {
			return s, fmt.Errorf("set %s: %w", f.table.settlingBuckets.Name, err)
		}
		s.Add(b)
	}
	return s, nil
}
