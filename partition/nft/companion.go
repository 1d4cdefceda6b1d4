package nft

import (
	"slices"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"saru/partition"
)

// A Companion is the table beside a BPF program that judges (package bpf). It has the
// chains behind IPVS: mute and the backstop, and under LVS-NAT leaks and masquerade. It
// also holds the lock against a second daemon. Methods without a comment are Filter's.
//
// The program gives a pass to each packet that it admits, and the table drops the packets
// to a shared MAC that have none. So nothing is accepted without the program, even on an
// interface that marks every frame as this host's, as a macvlan in mode passthru does.
//
// Two kinds of packets also need the table's gate, and so stop when the table is removed:
//
//   - real servers' packets, which must not leave untranslated;
//   - all packets with Config.Own, which the kernel would otherwise accept unjudged.
type Companion interface {
	// Pass returns the value of skb->priority that marks an admitted packet.
	Pass() [4]byte
	// Gone reports whether a table with a gate was removed. It costs as much as Arm.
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
	cfg.companion = true
	f, err := Open(cfg)
	if err != nil {
		return nil, err
	}
	return companion{f}, nil
}

type companion struct{ *Filter }

func (c companion) Pass() [4]byte { return c.secrets.pass }

func (c companion) Gone() bool {
	if !c.cfg.Own && c.cfg.Inside == nil {
		return false
	}
	consumed, err := c.renewer.send(opArm, 0)
	return err == nil && !consumed
}

// accompany makes the chains of a Companion.
func (t *table) accompany(cfg *Config, s secrets) {
	t.open, t.rest, t.owned, t.held = nil, nil, nil, nil // the program has the buckets
	t.chains = append(t.noResets(cfg), t.passesOnly(cfg, s))
	switch {
	case cfg.Own:
		t.admits = gates(cfg, s)
		t.chains = append(t.chains, t.renewal(cfg, s)...)
	case cfg.Inside != nil:
		ingress, gate := t.insideGate(cfg.Inside, s)
		t.admits = []chain{gate}
		t.chains = slices.Concat(t.chains, t.renewal(cfg, s), t.outward(cfg), []chain{ingress})
	case t.stage != nil:
		t.chains = append(t.chains, t.renewal(cfg, s)...)
	}
}

// passesOnly returns the input chain that drops packets for a VIP without a pass. It is
// bound to no interface, so it also guards one that was created again.
func (t *table) passesOnly(cfg *Config, s secrets) chain {
	c := inputHead(s)
	for _, f := range t.families {
		for _, mac := range cfg.sharedMACs() {
			c.rules = append(c.rules, f.toVIP(rule(toMAC(mac, expr.CmpOpEq), count(cntLapsed), drop()))...)
		}
	}
	return c
}

// insideGate returns a chain for each table. A real server's packet needs both: the first
// exchanges its pass for the value that the second admits. A packet for a VIP is already
// marked as this host's, and keeps its pass for passesOnly.
func (t *table) insideGate(in *Inside, s secrets) (ingress, gate chain) {
	hook, device, hasPass := inetIngress, in.Interface, meta(expr.MetaKeyPRIORITY, s.pass[:]...)
	ingress = chain{name: "ingress_inside", hook: &hook, priority: ingressPriority, device: device, rules: []phrase{
		rule(hasPass, notOtherHost(), accept()),
		rule(hasPass, setPriorityBy(unix.NFT_REG_1, s.piece), accept()),
	}}
	for _, f := range t.families {
		if f.inside != nil {
			ingress.rules = append(ingress.rules,
				rule(notOtherHost(), f.fromInside(), toMAC(in.MAC, expr.CmpOpEq), count(cntLapsed), drop()))
		}
	}
	gate = chain{name: "gate_inside", hook: nftables.ChainHookIngress, priority: ingressPriority + 1, device: device, rules: []phrase{
		admitPiece(s),
	}}
	return ingress, gate
}
