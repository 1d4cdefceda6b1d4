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
// The program admits most packets by itself. To two kinds it only gives a pass, and the
// table's gate admits them. So they stop when the program or the table is removed:
//
//   - real servers' packets, which must not leave untranslated;
//   - all packets with Config.Own, which the kernel would otherwise accept unjudged.
type Companion interface {
	// Pass returns the value of skb->priority that the gate admits.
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
	t.chains = t.noResets(cfg)
	switch {
	case cfg.Own:
		t.admits = gates(cfg, s)
		t.chains = slices.Concat(t.chains, t.renewal(cfg, s), []chain{t.passesOnly(cfg, s)})
	case cfg.Inside != nil:
		ingress, gate := insideGate(cfg.Inside.Interface, s)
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
		c.rules = append(c.rules, f.toVIP(rule(toMAC(cfg.MAC, expr.CmpOpEq), count(cntLapsed), drop()))...)
	}
	return c
}

// insideGate returns a chain for each table. A packet needs both: the first exchanges its
// pass for the value that the second admits.
func insideGate(device string, s secrets) (ingress, gate chain) {
	hook := inetIngress
	ingress = chain{name: "ingress_inside", hook: &hook, priority: ingressPriority, device: device, rules: []phrase{
		rule(meta(expr.MetaKeyPRIORITY, s.pass[:]...), setPriorityBy(unix.NFT_REG_1, s.piece)),
	}}
	gate = chain{name: "gate_inside", hook: nftables.ChainHookIngress, priority: ingressPriority + 1, device: device, rules: []phrase{
		admitPiece(s),
	}}
	return ingress, gate
}
