package nft

import (
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// This file builds the chains at the hooks. judge.go builds those that find the owner.

// Priorities. The lease chain is before connection tracking (-200) and its
// defragmentation (-400), and before any usual operator's chain. Input is
// before IPVS (98, 99) and the usual filter chains (0); the backstop is after
// IPVS, so it sees what IPVS did not take.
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

// build makes the chains. With defragment, the kernel reassembles
// IPv6 before the input hook.
func (t *table) build(cfg *Config, s secrets, defragment bool) {
	t.addDelaySets(cfg)
	switch {
	case cfg.companion:
		t.accompany(cfg, s)
	case cfg.Queues != nil:
		t.admits = gates(cfg, s)
		t.queued(cfg, s, canQueue())
	default:
		t.admits = gates(cfg, s)
		t.chains = append(t.ingress(cfg, s), t.input(cfg, s)...)
		for i := range t.families {
			t.chains = append(t.chains, t.judge(&t.families[i])...)
		}
		t.chains = slices.Concat(t.chains, t.moves(), []chain{t.ours()}, t.renewal(cfg, s), t.noResets(cfg))
	}
	if cfg.Relabeled {
		t.chains = append(t.chains, t.relabeledOnly(cfg))
	}
	t.prune()
	if defragment && slices.ContainsFunc(t.families, func(f served) bool { return !f.is4 }) {
		t.chains = append(t.chains, defrag())
	}
}

// ingress returns the chains of the LAN interface's ingress hook.
func (t *table) ingress(cfg *Config, s secrets) []chain {
	hook := inetIngress
	base := chain{name: "ingress", hook: &hook, priority: ingressPriority, device: cfg.Interface}
	chains := append(t.otherMACs(cfg, s), chain{name: "admit", rules: []phrase{
		rule(t.leased(), count(cntAccepted), setPriorityBy(keyReg, s.pass), accept()),
		rule(cfg.foreignMAC(), accept()),
		rule(count(cntLapsed), drop()),
	}})
	for _, f := range t.families {
		base.rules = append(base.rules, f.toVIP(goTo("vip_"+f.name))...)
		rules := append([]phrase{notShared(cfg)}, f.whole(goTo("judged_"+f.name))...)
		chains = append(chains, chain{name: "vip_" + f.name, rules: append(rules,
			rule(f.fragment, goTo("fragment")),
			jump("judge_"+f.name), // like the chain judged, but inline: most packets come this way
			goTo(moving),
		)})
	}
	if cfg.Inside != nil {
		chains = append(chains, t.inside(cfg, s, &base)...)
	}
	return append(chains, base)
}

// otherMACs returns the chains for frames to other addresses than the shared MAC, and
// for fragments.
func (t *table) otherMACs(cfg *Config, s secrets) []chain {
	return []chain{
		// A broadcast is dropped: it reaches every director, and UDP would accept it
		// on each. A frame to the interface's own MAC is served, since no other
		// director gets it. Its sender is a router with a stale ARP entry or with
		// ECMP, and is remembered. The update comes last because a full set ends the
		// rule.
		{name: "own", rules: []phrase{
			rule(toAll(), count(cntBroadcast), drop()),
			rule(meta(expr.MetaKeyPKTTYPE, unix.PACKET_HOST), count(cntOwn),
				phrase{load(linkHeader, keyReg, 6, 6), update(t.senders, keyReg, senderLife)}),
			accept(),
		}},
		// The MAC is the most expensive test, so it is made only here. A frame to
		// another host's MAC stays untouched.
		{name: "fragment", rules: []phrase{
			rule(cfg.foreignMAC(), accept()),
			t.unleased(),
			rule(faster(cfg.fragments()), count(cntFlood), drop()),
			rule(count(cntFragments), setPriority(s.piece), accept()),
		}},
	}
}

// ours returns the chain for packets of our buckets. Both hooks use it. The packet
// type tells them apart: it is PACKET_OTHERHOST only at ingress.
func (t *table) ours() chain {
	return chain{name: ours, rules: []phrase{
		rule(meta(expr.MetaKeyPKTTYPE, unix.PACKET_OTHERHOST), goTo("admit")),
		t.unleased(),
		rule(count(cntAccepted), accept()),
	}}
}

// notShared sends frames that are not for the shared MAC to the chain own. With
// Config.Own these are only broadcasts and multicasts.
func notShared(cfg *Config) phrase {
	if cfg.Own {
		return rule(toAll(), goTo("own"))
	}
	return rule(notOtherHost(), goTo("own"))
}

// notOtherHost matches frames to the interface's MAC, broadcasts and multicasts.
func notOtherHost() phrase {
	return phrase{&expr.Meta{Key: expr.MetaKeyPKTTYPE, Register: unix.NFT_REG_1}, compare(expr.CmpOpNeq, unix.PACKET_OTHERHOST)}
}

// leased matches frames to a shared MAC under a live lease: one lookup checks
// both, since the MAC is the key of the lease.
func (t *table) leased() phrase { return phrase{load(linkHeader, keyReg, 0, 6), in(t.lease, keyReg)} }

// unleased drops frames to a shared MAC without a live lease.
func (t *table) unleased() phrase {
	return rule(phrase{load(linkHeader, keyReg, 0, 6), notIn(t.lease, keyReg)}, count(cntLapsed), drop())
}

// gates returns a gate for each interface.
func gates(cfg *Config, s secrets) []chain {
	all := []chain{gate("gate", cfg.Interface, s)}
	if cfg.Inside != nil && cfg.Inside.Interface != cfg.Interface {
		all = append(all, gate("gate_inside", cfg.Inside.Interface, s))
	}
	return all
}

// gate returns the netdev chain of an interface. It marks packets with a pass as this
// host's. It clears a fragment's value, because the reassembled datagram could inherit
// it and must be judged at input.
func gate(name, device string, s secrets) chain {
	return chain{name: name, hook: nftables.ChainHookIngress, priority: ingressPriority + 1, device: device, rules: []phrase{
		rule(meta(expr.MetaKeyPRIORITY, s.pass[:]...), asHost(unix.NFT_REG_1)),
		admitPiece(s),
	}}
}

func admitPiece(s secrets) phrase {
	return rule(meta(expr.MetaKeyPRIORITY, s.piece[:]...), setPriorityBy(unix.NFT_REG_1, [4]byte{}), asHost(unix.NFT_REG_1))
}

// input returns the chains of the input hook. They clear the pass of judged packets.
// They judge all others: reassembled datagrams, and packets that another program
// admitted. They are bound to no interface, so they survive its deletion.
func (t *table) input(cfg *Config, s secrets) []chain {
	base := inputHead(s)
	var chains []chain
	for _, f := range t.families {
		for _, mac := range cfg.sharedMACs() {
			base.rules = append(base.rules, f.toVIP(rule(toMAC(mac, expr.CmpOpEq), goTo("input_"+f.name)))...)
		}
		base.rules = append(base.rules, f.toVIP(rule(toAll(), count(cntBroadcast), drop()))...)
		chains = append(chains, chain{name: "input_" + f.name, rules: []phrase{
			rule(f.fragment, count(cntPieces), drop()),
			goTo("judged_" + f.name),
		}})
	}
	return append(chains, base)
}

// inputHead returns the input chain with the rules for packets that need no judgement.
func inputHead(s secrets) chain {
	return chain{name: "input", hook: nftables.ChainHookInput, priority: inputPriority, rules: []phrase{
		rule(meta(expr.MetaKeyPRIORITY, s.pass[:]...), setPriorityBy(unix.NFT_REG_1, [4]byte{}), accept()),
		rule(fromLoopback(), accept()),
	}}
}

func fromLoopback() phrase { return meta(expr.MetaKeyIIFTYPE, host16(unix.ARPHRD_LOOPBACK)...) }

func toLoopback() phrase { return meta(expr.MetaKeyOIFTYPE, host16(unix.ARPHRD_LOOPBACK)...) }

// defrag returns a chain that no packet reaches. Its tproxy rule makes the kernel
// reassemble IPv6 before the input hook, as it always does with IPv4 (nft_tproxy_init
// in net/netfilter/nft_tproxy.c).
func defrag() chain { return chain{name: "defrag", rules: []phrase{defragRule()}} }

func defragRule() phrase {
	const noDevice = 0xfffe // ARPHRD_NONE: neither lo nor Ethernet has this type
	return rule(
		meta(expr.MetaKeyIIFTYPE, host16(noDevice)...),
		meta(expr.MetaKeyNFPROTO, unix.NFPROTO_IPV6), l4(unix.IPPROTO_TCP),
		phrase{
			immediate(unix.NFT_REG_1, 0, 1),
			&expr.TProxy{Family: unix.NFPROTO_IPV6, TableFamily: unix.NFPROTO_INET, RegPort: unix.NFT_REG_1},
		},
	)
}
