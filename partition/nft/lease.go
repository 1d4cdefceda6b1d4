package nft

import (
	"fmt"
	"net/netip"
	"os"
	"slices"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// renewalAddr returns the source and destination of a Filter's datagrams. Every loopback
// interface has this address. The port is 257 to 511, so only root can bind it, and it is
// below the range that RPC programs use.
func (c *Config) renewalAddr() netip.AddrPort {
	return netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 'S', 'A', 'R'}), uint16(512-c.ShareID))
}

// renewalChains returns the chains that consume the lease's datagrams; see "The lease" in the
// package comment. renewal.go has the datagrams' layout. The host's other packets pass after
// one comparison.
func (t *table) renewalChains(cfg *Config, s secrets) []chain {
	to := cfg.renewalAddr().Addr().As4()
	port := cfg.renewalAddr().Port()
	authentic := rule(
		families[0].matchFamily(), matchL4Proto(unix.IPPROTO_UDP),
		matchMeta(expr.MetaKeySKUID, nativeUint32(uint32(os.Geteuid()))...),
		matchTransport(2, byte(port>>8), byte(port)),
		matchTransport(udpHeaderLen, s.datagramKey[:]...),
	)
	base := chain{name: "lease", hook: nftables.ChainHookOutput, priority: leasePriority, rules: []exprs{
		rule(matchBytes(networkHeader, families[0].packet.vipAddr, expr.CmpOpEq, to[:]...), goTo("renewal")),
	}}
	rules := t.renewalRules(cfg, authentic, opArm, opConfirm)
	for i, lease := range cfg.ShortLeases {
		short := *cfg
		short.Lease = lease
		arm, confirm := shortOps(i)
		rules = append(rules, t.renewalRules(&short, authentic, arm, confirm)...)
	}
	return []chain{base, {name: "renewal", rules: append(rules, t.stageRules(authentic)...)}}
}

// renewalRules returns the rules for one pair of arm and confirm operations, which give a
// lease of cfg.Lease.
func (t *table) renewalRules(cfg *Config, authentic exprs, arm, confirm byte) []exprs {
	// Packets look the lease up by their destination MAC, so each MAC gets an element.
	var renew exprs
	for _, mac := range cfg.sharedMACs() {
		renew = append(renew, immediate(keyReg, mac...), updateElement(t.lease, keyReg, cfg.leaseTimeout()))
	}
	heartbeat := loadPayload(transportHeader, keyReg, udpHeaderLen+renewalHeartbeatOffset, 4)
	return []exprs{
		rule(authentic, matchTransport(udpHeaderLen+renewalOpOffset, arm),
			exprs{heartbeat, updateElement(t.armed, keyReg, cfg.armTimeout())},
			count(counterArmed), drop()),
		rule(authentic, matchTransport(udpHeaderLen+renewalOpOffset, confirm),
			exprs{heartbeat, inSet(t.armed, keyReg)}, renew, count(counterConfirmed), drop()),
	}
}

// checkRenewal checks that a datagram reaches the lease's rules, and that no earlier chain
// drops it.
func (f *Filter) checkRenewal() error {
	consumed, err := f.renewer.send(opArm, 0)
	if err != nil {
		return fmt.Errorf("nft: send to %v: %w; is the loopback interface up?", f.cfg.renewalAddr(), err)
	}
	s, err := f.Stats()
	if err != nil {
		return err
	}
	if !consumed || s.Armed == 0 {
		return fmt.Errorf("nft: the lease's datagram to %v did not reach our rule: "+
			"some output chain of a priority below %d takes it; let it pass there", f.cfg.renewalAddr(), leasePriority)
	}
	return nil
}

// Arm arms heartbeat n, which must be greater than all earlier ones. Call it just before the
// heartbeat is sent: the lease that n may earn ends Config.Lease after this call. Arm does not
// allocate, and waits for no transaction. It fails with ErrGone, or with ErrNotArmed if n is
// not greater than the last.
func (f *Filter) Arm(n uint64) error { return f.arm(opArm, n) }

func (f *Filter) arm(op byte, n uint64) error {
	for {
		last := f.lastArmed.Load()
		if n <= last {
			return ErrNotArmed
		}
		if f.lastArmed.CompareAndSwap(last, n) {
			break
		}
	}
	consumed, err := f.renewer.send(op, n)
	switch {
	case err != nil:
		return fmt.Errorf("nft: arm heartbeat %d: %w", n, err)
	case !consumed:
		return ErrGone
	}
	return nil
}

// Confirm renews the lease if heartbeat n is still armed in the kernel. It does not allocate,
// and waits for no transaction. It fails with ErrNotArmed, also if the table is missing. It
// fails with ErrUnknown after an Apply that returned ErrUnknown, or after a failed Enter.
func (f *Filter) Confirm(n uint64) error { return f.confirm(opConfirm, n) }

func (f *Filter) confirm(op byte, n uint64) error {
	if f.stateUnknown.Load() || f.staging.failed.Load() {
		return ErrUnknown
	}
	if n == 0 || n > f.lastArmed.Load() {
		return ErrNotArmed
	}
	consumed, err := f.renewer.send(op, n)
	switch {
	case err != nil:
		return fmt.Errorf("nft: confirm heartbeat %d: %w", n, err)
	case !consumed:
		return ErrNotArmed
	}
	return nil
}

// Renewable returns why the datagrams of Arm and Confirm cannot be sent, or nil. They
// need the loopback interface and its addresses.
func (f *Filter) Renewable() error { return f.renewer.connect() }

// maxShortLeases bounds Config.ShortLeases. Each takes two rules.
const maxShortLeases = 8

// shortOps returns the operations of a renewal by Config.ShortLeases[i].
func shortOps(i int) (arm, confirm byte) { return 0x80 + byte(i), 0xc0 + byte(i) }

// ArmShort is Arm for one of Config.ShortLeases. Only ConfirmShort with the same length may
// confirm n. Any other length is ErrNotArmed.
func (f *Filter) ArmShort(n uint64, lease time.Duration) error {
	i := slices.Index(f.cfg.ShortLeases, lease)
	if i < 0 {
		return ErrNotArmed
	}
	op, _ := shortOps(i)
	return f.arm(op, n)
}

// ConfirmShort is Confirm for a heartbeat of ArmShort. It may cut a longer lease short.
func (f *Filter) ConfirmShort(n uint64, lease time.Duration) error {
	i := slices.Index(f.cfg.ShortLeases, lease)
	if i < 0 {
		return ErrNotArmed
	}
	_, op := shortOps(i)
	return f.confirm(op, n)
}
