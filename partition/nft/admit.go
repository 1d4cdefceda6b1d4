package nft

import (
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// This file builds the chains at the hooks. decide.go builds the chains that find a packet's
// bucket.

// These are the chains' priorities. The lease chain runs before connection tracking (-200),
// its defragmentation (-400), and any usual chain of an operator. The input chain runs before
// IPVS (98, 99) and the usual filter chains (0). The backstop runs after IPVS, so it sees only
// the packets that IPVS did not take.
const (
	leasePriority    = -1000
	ingressPriority  = 0
	inputPriority    = -10
	backstopPriority = 110
)

// inetIngress is NF_INET_INGRESS of linux/netfilter.h: the ingress hook of the
// inet family, since Linux 5.10. (The library's constant is that of the
// netdev family.)
const inetIngress nftables.ChainHook = 5

// build makes all chains of the table. If defragment is set, it makes the kernel reassemble
// IPv6 before the input hook.
func (t *table) build(cfg *Config, s secrets, defragment bool) {
	t.addDelaySets(cfg)
	switch {
	case cfg.companion:
		t.buildCompanion(cfg, s)
	case cfg.Queues != nil:
		t.gateChains = gateChains(cfg, s)
		t.buildQueued(cfg, s, canQueue())
	default:
		t.gateChains = gateChains(cfg, s)
		t.chains = append(t.ingressChains(cfg, s), t.inputChains(cfg, s)...)
		for i := range t.families {
			t.chains = append(t.chains, t.decisionChains(&t.families[i])...)
		}
		t.chains = slices.Concat(t.chains, t.movingChains(), []chain{t.oursChain()}, t.renewalChains(cfg, s), t.settleChains(cfg))
	}
	if cfg.Relabeled {
		t.chains = append(t.chains, t.dropUnrelabeledChain(cfg))
	}
	t.pruneUnusedChains()
	if defragment && slices.ContainsFunc(t.families, func(f servedFamily) bool { return !f.is4 }) {
		t.chains = append(t.chains, defragChain())
	}
}

// ingressChains returns the chains of the LAN interface's ingress hook.
func (t *table) ingressChains(cfg *Config, s secrets) []chain {
	hook := inetIngress
	base := chain{name: "ingress", hook: &hook, priority: ingressPriority, device: cfg.Interface}
	chains := append(t.ownAndFragmentChains(cfg, s), chain{name: "admit", rules: []exprs{
		rule(t.matchLeased(), count(counterAccepted), setPriorityVia(keyReg, s.acceptTag), accept()),
		rule(cfg.matchForeignMAC(), accept()),
		rule(count(counterNoLease), drop()),
	}})
	for _, f := range t.families {
		base.rules = append(base.rules, f.vipRules(goTo("vip_"+f.name))...)
		rules := append([]exprs{divertUnsharedMAC(cfg)}, f.unfragmentedRules(goTo("judged_"+f.name))...)
		chains = append(chains, chain{name: "vip_" + f.name, rules: append(rules,
			rule(f.matchFragment, goTo("fragment")),
			// These two rules repeat the chain judged, which saves most packets a jump.
			jump("judge_"+f.name),
			goTo(chainMoving),
		)})
	}
	if cfg.Inside != nil {
		chains = append(chains, t.insideChains(cfg, s, &base)...)
	}
	return append(chains, base)
}

// ownAndFragmentChains returns the chain own, for frames that are not addressed to the shared
// MAC, and the chain fragment.
func (t *table) ownAndFragmentChains(cfg *Config, s secrets) []chain {
	return []chain{
		// A broadcast is dropped, because it reaches every director and UDP would accept it on
		// each. A frame to the interface's own MAC is served, since no other director gets it.
		// Its sender is a router with a stale ARP entry or with ECMP, and is recorded in the
		// set senders. The update comes last because a full set ends the rule.
		{name: "own", rules: []exprs{
			rule(matchMulticastMAC(), count(counterBroadcast), drop()),
			rule(matchMeta(expr.MetaKeyPKTTYPE, unix.PACKET_HOST), count(counterOwnMAC),
				exprs{loadPayload(linkHeader, keyReg, 6, 6), updateElement(t.senders, keyReg, senderTimeout)}),
			accept(),
		}},
		// The MAC is the most expensive test, so it is made only here. A frame to
		// another host's MAC stays untouched.
		{name: "fragment", rules: []exprs{
			rule(cfg.matchForeignMAC(), accept()),
			t.dropUnleased(),
			rule(matchOverRate(cfg.fragmentLimit()), count(counterFragmentFlood), drop()),
			rule(count(counterFragments), setPriority(s.fragmentTag), accept()),
		}},
	}
}

// oursChain returns the chain for packets of our buckets. Both hooks use it. The packet type
// distinguishes them: it is PACKET_OTHERHOST only at ingress.
func (t *table) oursChain() chain {
	return chain{name: chainOurs, rules: []exprs{
		rule(matchMeta(expr.MetaKeyPKTTYPE, unix.PACKET_OTHERHOST), goTo("admit")),
		t.dropUnleased(),
		rule(count(counterAccepted), accept()),
	}}
}

// divertUnsharedMAC returns the rule that sends frames that are not for the shared MAC to the
// chain own. With Config.Own these are only broadcasts and multicasts.
func divertUnsharedMAC(cfg *Config) exprs {
	if cfg.Own {
		return rule(matchMulticastMAC(), goTo("own"))
	}
	return rule(matchNotOtherHost(), goTo("own"))
}

// matchNotOtherHost matches frames to the interface's MAC, broadcasts and multicasts.
func matchNotOtherHost() exprs {
	return exprs{&expr.Meta{Key: expr.MetaKeyPKTTYPE, Register: unix.NFT_REG_1}, compare(expr.CmpOpNeq, unix.PACKET_OTHERHOST)}
}

// matchLeased matches frames to a shared MAC while the lease is live. One lookup checks both,
// since the MAC is the key of the set lease.
func (t *table) matchLeased() exprs {
	return exprs{loadPayload(linkHeader, keyReg, 0, 6), inSet(t.lease, keyReg)}
}

// dropUnleased returns the rule that drops frames unless their destination MAC has a live
// lease.
func (t *table) dropUnleased() exprs {
	return rule(exprs{loadPayload(linkHeader, keyReg, 0, 6), notInSet(t.lease, keyReg)}, count(counterNoLease), drop())
}

// gateChains returns a gate for each interface.
func gateChains(cfg *Config, s secrets) []chain {
	all := []chain{gateChain("gate", cfg.Interface, s)}
	if cfg.Inside != nil && cfg.Inside.Interface != cfg.Interface {
		all = append(all, gateChain("gate_inside", cfg.Inside.Interface, s))
	}
	return all
}

// gateChain returns the gate of an interface: the netdev chain that marks tagged packets as
// PACKET_HOST. It clears the fragment tag, because the reassembled datagram could inherit the
// tag, and must still be decided at input.
func gateChain(name, device string, s secrets) chain {
	return chain{name: name, hook: nftables.ChainHookIngress, priority: ingressPriority + 1, device: device, rules: []exprs{
		rule(matchMeta(expr.MetaKeyPRIORITY, s.acceptTag[:]...), setPacketHost(unix.NFT_REG_1)),
		admitFragmentRule(s),
	}}
}

func admitFragmentRule(s secrets) exprs {
	return rule(matchMeta(expr.MetaKeyPRIORITY, s.fragmentTag[:]...), setPriorityVia(unix.NFT_REG_1, [4]byte{}), setPacketHost(unix.NFT_REG_1))
}

// inputChains returns the chains of the input hook. They accept packets that have the accept
// tag, and clear the tag. They decide all other packets, which are reassembled datagrams and
// packets that another program admitted. The chains are bound to no interface, so they survive
// an interface's deletion.
func (t *table) inputChains(cfg *Config, s secrets) []chain {
	base := baseInputChain(s)
	var chains []chain
	for _, f := range t.families {
		for _, mac := range cfg.sharedMACs() {
			base.rules = append(base.rules, f.vipRules(rule(matchDstMAC(mac, expr.CmpOpEq), goTo("input_"+f.name)))...)
		}
		base.rules = append(base.rules, f.vipRules(rule(matchMulticastMAC(), count(counterBroadcast), drop()))...)
		chains = append(chains, chain{name: "input_" + f.name, rules: []exprs{
			rule(f.matchFragment, count(counterUnreassembled), drop()),
			goTo("judged_" + f.name),
		}})
	}
	return append(chains, base)
}

// baseInputChain returns the input chain with only its first rules, which accept tagged
// packets and packets from lo.
func baseInputChain(s secrets) chain {
	return chain{name: "input", hook: nftables.ChainHookInput, priority: inputPriority, rules: []exprs{
		rule(matchMeta(expr.MetaKeyPRIORITY, s.acceptTag[:]...), setPriorityVia(unix.NFT_REG_1, [4]byte{}), accept()),
		rule(matchFromLoopback(), accept()),
	}}
}

func matchFromLoopback() exprs {
	return matchMeta(expr.MetaKeyIIFTYPE, nativeUint16(unix.ARPHRD_LOOPBACK)...)
}

func matchToLoopback() exprs {
	return matchMeta(expr.MetaKeyOIFTYPE, nativeUint16(unix.ARPHRD_LOOPBACK)...)
}

// defragChain returns a chain that no packet reaches. Its tproxy rule makes the kernel
// reassemble IPv6 before the input hook, as it always does with IPv4 (nft_tproxy_init in
// net/netfilter/nft_tproxy.c).
func defragChain() chain { return chain{name: "defrag", rules: []exprs{defragRule()}} }

func defragRule() exprs {
	const noDevice = 0xfffe // ARPHRD_NONE: neither lo nor Ethernet has this type
	return rule(
		matchMeta(expr.MetaKeyIIFTYPE, nativeUint16(noDevice)...),
		matchMeta(expr.MetaKeyNFPROTO, unix.NFPROTO_IPV6), matchL4Proto(unix.IPPROTO_TCP),
		exprs{
			immediate(unix.NFT_REG_1, 0, 1),
			&expr.TProxy{Family: unix.NFPROTO_IPV6, TableFamily: unix.NFPROTO_INET, RegPort: unix.NFT_REG_1},
		},
	)
}

// dropUnrelabeledChain returns the chain for Config.Relabeled. It drops packets for a VIP that
// still have the interface's own MAC. Such packets show that the Relabeler is missing, so no
// lease was checked.
//
// The chain is in the input hook, because at ingress an interface also sees the frames of its
// VLANs. It matches interfaces by name, so it also guards one that was recreated.
func (t *table) dropUnrelabeledChain(cfg *Config) chain {
	c := chain{name: "relabeled", hook: nftables.ChainHookInput, priority: inputPriority - 1}
	for _, mac := range cfg.sharedMACs() {
		c.rules = append(c.rules, rule(matchDstMAC(mac, expr.CmpOpEq), accept()))
	}
	devices := []string{cfg.Interface}
	if in := cfg.Inside; in != nil && in.Interface != cfg.Interface {
		devices = append(devices, in.Interface)
	}
	for _, device := range devices {
		var name [unix.IFNAMSIZ]byte
		copy(name[:], device)
		for _, f := range t.families {
			c.rules = append(c.rules, f.vipRules(rule(matchMeta(expr.MetaKeyIIFNAME, name[:]...), count(counterNoLease), drop()))...)
		}
	}
	return c
}
