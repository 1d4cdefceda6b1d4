package nft

import (
	"slices"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"

	"saru/internal/kernel/nftable"
	"saru/partition"
)

// A Companion is the nftables table that accompanies the BPF program of package bpf. The
// program decides the packets. The table has the chains that run after IPVS: those that keep
// unknown connections from being reset, and under LVS-NAT those that drop or masquerade
// untranslated packets. It also holds the lock against a second daemon. Methods without a
// comment behave like those of Filter.
//
// The program gives the accept tag to each packet that it admits, and the table drops untagged
// packets to a shared MAC. So nothing is accepted without the program, even on an interface
// that marks every frame as PACKET_HOST, as a macvlan in mode passthru does.
//
// Real servers' packets must not leave untranslated. So they also need the netdev table to mark
// them as PACKET_HOST, and stop when the table is removed. So do the clients' packets with Config.Local:
// several directors admit those of a lingering bucket, and only the table keeps this host from
// resetting the other directors' connections.
type Companion interface {
	// Pass returns the accept tag: the value of skb->priority that marks an admitted packet.
	Pass() [4]byte
	// Gone reports whether the table was removed, if packets need it: under LVS-NAT and with
	// Config.Local. Otherwise it returns false. It sends one datagram, as Arm does.
	Gone() bool

	Settle(buckets *partition.Set, d time.Duration) error
	Verify() (bool, error)
	Reset() error
	Replan(partition.Plan) error
	Prepare(from, to partition.Plan) error
	Enter(partition.Stage) error
	Stats() (Stats, error)
	Close() error
}

// OpenCompanion is Open for a Companion.
func OpenCompanion(cfg Config) (Companion, error) {
	cfg.isCompanion = true
	f, err := Open(cfg)
	if err != nil {
		return nil, err
	}
	return bpfCompanion{f}, nil
}

// AbandonCompanion closes a Companion of OpenCompanion, but leaves its table in the kernel.
func AbandonCompanion(c Companion) error { return c.(bpfCompanion).close(false) }

// CountUntagged returns how many packets a Companion of OpenCompanion has dropped for lack of the
// accept tag. It is cheaper than Stats.
func CountUntagged(c Companion) (uint64, error) {
	f := c.(bpfCompanion)
	f.readMu.Lock()
	defer f.readMu.Unlock()
	err := f.readCounters()
	i := slices.Index(counterNames[:], counterUntagged)
	return f.replacedTableCounts[i] + f.currentTableCounts[i], err
}

type bpfCompanion struct{ *Filter }

func (c bpfCompanion) Pass() [4]byte { return c.secrets.acceptTag }

func (c bpfCompanion) Gone() bool {
	if c.cfg.Inside == nil && !c.cfg.Local {
		return false
	}
	consumed, err := c.leaseRenewer.send(opArmLease, 0)
	return err == nil && !consumed
}

// buildBPFCompanionChains makes the chains of a Companion.
func (t *table) buildBPFCompanionChains(cfg *Config, s filterSecrets) {
	// The BPF program holds the buckets, so the table needs no sets for them.
	t.openVerdicts = nil
	t.restVerdicts = nil
	t.bucketCounters = nil
	t.openBuckets = nil
	t.restBuckets = nil
	t.chains = append(t.settleChains(cfg), t.dropUntaggedChains(cfg, s)...)
	switch {
	case cfg.Inside != nil:
		ingress, gate := t.insideAdmissionChains(cfg.Inside, s)
		t.netdevChains = []chain{gate}
		t.chains = slices.Concat(t.chains, t.leaseRenewalChains(cfg, s), t.untranslatedPacketChains(cfg), []chain{ingress})
	case cfg.Local:
		t.netdevChains = setPacketHostChains(cfg, s)
		t.chains = slices.Concat(t.chains, t.leaseRenewalChains(cfg, s), []chain{t.dropInSavedCopyChain(cfg, s)})
	case t.stageSet != nil:
		t.chains = append(t.chains, t.leaseRenewalChains(cfg, s)...)
	}
}

// dropInSavedCopyChain returns the chain that keeps a table from a saved ruleset from admitting
// packets. Such a copy may have the right tag, but does not know the buckets that settle now.
func (t *table) dropInSavedCopyChain(cfg *Config, s filterSecrets) chain {
	hook := inetIngressHook
	hasTag := matchMeta(expr.MetaKeyPRIORITY, s.acceptTag[:]...)
	// leaseRenewalChains adds the set.
	_, isOriginal := nftable.MatchOriginalTable(t.Table)
	return chain{name: "ingress", hook: &hook, priority: ingressPriority, device: cfg.Interface, rules: []exprs{
		rule(hasTag, isOriginal, accept()),
		rule(hasTag, drop()),
	}}
}

// dropUntaggedChains returns the chains of the input hook, which drop packets for a VIP unless they
// have the accept tag. They are bound to no interface, so they also guard one that was recreated.
// The packets of all other shares pass the first chain, so it tests only the tag and the address.
func (t *table) dropUntaggedChains(cfg *Config, s filterSecrets) []chain {
	untagged := chain{name: "untagged", rules: []exprs{rule(matchFromLoopback(), accept())}}
	countAndDrop := rule(incrementCounter(counterNoLease), incrementCounter(counterUntagged), drop())
	for _, mac := range cfg.sharedMACs() {
		untagged.rules = append(untagged.rules, rule(matchDstMAC(mac, expr.CmpOpEq), countAndDrop))
	}
	untagged.rules = append(untagged.rules, cfg.unrelabeledRules(countAndDrop, t.families...)...)
	base := chain{name: "input", hook: nftables.ChainHookInput, priority: inputPriority, rules: []exprs{acceptTaggedRule(s)}}
	for _, f := range t.families {
		base.rules = append(base.rules, f.vipRules(goTo(untagged.name))...)
	}
	return []chain{untagged, base}
}

// insideAdmissionChains returns the chains that admit the real servers' packets which the BPF
// program has tagged: one chain for the inet table and one for the netdev table. Such a packet
// needs both: the first replaces its accept tag with the fragment tag, which the second
// admits. A packet for a VIP is already PACKET_HOST, and keeps its accept tag for
// dropUntaggedChains.
func (t *table) insideAdmissionChains(in *Inside, s filterSecrets) (ingress, gate chain) {
	hook := inetIngressHook
	device := in.Interface
	hasTag := matchMeta(expr.MetaKeyPRIORITY, s.acceptTag[:]...)
	ingress = chain{name: "ingress_inside", hook: &hook, priority: ingressPriority, device: device, rules: []exprs{
		rule(hasTag, matchNotOtherHost(), accept()),
		rule(hasTag, replacePriority(s.fragmentTag), accept()),
	}}
	for _, f := range t.families {
		if f.realServerNetworks != nil {
			ingress.rules = append(ingress.rules,
				rule(matchNotOtherHost(), f.matchFromRealServer(), matchDstMAC(in.MAC, expr.CmpOpEq), incrementCounter(counterNoLease), drop()))
		}
	}
	gate = chain{name: "gate_inside", hook: nftables.ChainHookIngress, priority: ingressPriority + 1, device: device, rules: []exprs{
		admitFragmentRule(s),
	}}
	return ingress, gate
}
