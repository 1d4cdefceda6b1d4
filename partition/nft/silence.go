package nft

import (
	"github.com/google/nftables"
	"golang.org/x/sys/unix"

	"saru/partition"
)

// This file keeps the host from ending a connection that it does not know, while the
// connection's state may still come or is another director's.

// noResets returns the chains that carry out Settle.
func (t *table) noResets(cfg *Config) []chain {
	if cfg.Backstop {
		return append(t.mute(cfg), t.backstop()...)
	}
	return t.mute(cfg)
}

// mute returns the chains that drop TCP's resets. Only the reset shows that a connection is
// unknown: IPVS also passes known ones to the host, if that is their real server (LocalNode).
func (t *table) mute(cfg *Config) []chain {
	muted := chain{name: "muted", rules: []phrase{rule(toLoopback(), accept())}}
	chains := t.delayResets(cfg, &muted) // This comes first, so that the delay runs while a bucket settles.
	for i := range t.families {
		f := t.families[i].mirror()
		muted.rules = append(muted.rules, f.toVIP(goTo("mute_"+f.name))...)
		chains = append(chains, t.silence("mute", f, partition.TCP)...)
	}
	return append(chains, muted, onResets(goTo(muted.name)))
}

// onResets returns the base chain mute. It has one rule, because the packets that IPVS
// forwards to real servers pass the output hook, too (net/netfilter/ipvs/ip_vs_xmit.c).
func onResets(then phrase) chain {
	return chain{name: "mute", hook: nftables.ChainHookOutput, priority: backstopPriority, rules: []phrase{
		rule(l4(unix.IPPROTO_TCP), answersUnknown(), then),
	}}
}

// backstop returns the chains that drop the SCTP packets that IPVS did not take. The host's
// answer would be an ABORT, or an ICMP error if it has no SCTP.
func (t *table) backstop() []chain {
	base := chain{name: "backstop", hook: nftables.ChainHookInput, priority: backstopPriority, rules: []phrase{
		rule(fromLoopback(), accept()),
	}}
	var chains []chain
	for i := range t.families {
		f := &t.families[i]
		base.rules = append(base.rules, f.toVIP(rule(l4(unix.IPPROTO_SCTP), sctpOpens(false), goTo("settle_"+f.name)))...)
		chains = append(chains, t.silence("settle", f, partition.SCTP)...)
	}
	base.rules = append(base.rules, t.exemptProbes()...)
	return append(chains, base)
}

// silence returns the chains that drop a protocol's packets of buckets that settle, and of
// services that change. They start at name_ip or name_ip6.
func (t *table) silence(name string, f *served, proto uint8) (chains []chain) {
	chainOf := func(_ uint8, k int) string { return t.flowChain(name, k, f.family) }
	for k, p := range t.change.Pairs {
		b, silenced := t.bucketsOf(f.family, &f.packet, p), rule(count(cntSilenced), drop())
		rules := []phrase{rule(b.from, phrase{in(t.settling, bucketReg)}, silenced)}
		if p.Differs() {
			rules = append(rules, rule(t.at(partition.Prepared), accept()), silenced)
		}
		chains = append(chains, chain{name: chainOf(proto, k), rules: rules})
	}
	return append(chains, chain{name: name + "_" + f.name, rules: t.services(f, &f.packet, []uint8{proto}, chainOf)})
}
