package nft_test

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/cilium/ebpf/link"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"saru/internal/kernel/nl"
	"saru/partition"
	"saru/partition/bpf"
	"saru/partition/nft"
	"saru/test/lib/need"
)

func openTC(cfg nft.Config) (filter, error) { return bpf.Open(cfg, bpf.Options{WithoutPerfmon: true}) }

func openXDP(cfg nft.Config) (filter, error) {
	return bpf.Open(cfg, bpf.Options{XDP: true, WithoutPerfmon: true})
}

func usesBPF(d *director) bool {
	_, is := d.filter.(*bpf.Filter)
	return is
}

// The BPF backend passes the same tests as the nftables backend.
func TestBPFBackendPassesCommonTests(t *testing.T) {
	need.BPF(t)
	need.Kernel(t, need.Cluster)
	declareCommonTests(t)
	backend(openTC).runTests(t, commonTests...)
	backend(openTC).runTests(t, TestOnlyRevocationOfLiveHeartbeatEndsLease)
	backend(openTC).runTests(t, TestRealServerPacketsReachOwnerAndNeverLeaveUntranslated, TestReplanClosesBucketsAndUsesNewPlan, TestArmAndConfirmDoNotAllocate, TestHeadersOutsideLinearPartOfSkbAreRead)
	backend(openTC).runTests(t, TestNATVerdictsMatchReferenceDuringPlanChange, TestApplyDoesNotWaitForPrepare, TestResetReplanAndCloseWaitForPrepare)
}

// The BPF program forwards as the nftables rules do.
func TestBPFBackendPassesForwardingTests(t *testing.T) {
	need.BPF(t)
	need.Kernel(t, need.Cluster)
	declareCommonTests(t)
	backend(openTC).runTests(t,
		TestFramesAreForwardedToOwner, TestDeadDirectorsKernelKeepsForwarding, TestForwardingReachesOwnersDuringPlanChange,
		TestStalledMasterForwardsFragmentsWhileItsLeaseHolds, TestFramesOfMovingBucketReachBothDirectors, TestFramesAreForwardedOnStackedInterfaces,
		TestEachFrameLeavesOnlyForDirectorsThatNeedIt)
}

func TestXDPBackendPassesCommonTests(t *testing.T) {
	need.BPF(t)
	need.Kernel(t, need.Cluster)
	declareCommonTests(t)
	backend(openXDP).runTests(t, TestVerdictsMatchReferenceForGeneratedPackets, TestRealServerPacketsReachOwnerAndNeverLeaveUntranslated, TestOldOwnerDropsFlowsThatNewOwnerOpened, TestBucketCountersSurviveMoves, TestReplanClosesBucketsAndUsesNewPlan, TestVerdictsMatchReferenceInEachStageOfPlanChange, TestUnchangedServiceLosesNoPacketDuringPlanChange)
}

// Directors with different backends can serve one share together.
func TestDifferentBackendsAssignSameBuckets(t *testing.T) {
	need.BPF(t)
	need.Kernel(t, need.Cluster)
	n := 0
	backend(func(cfg nft.Config) (filter, error) {
		n++
		return []backend{openNftables, openTC, openXDP}[n%3](cfg)
	}).runTests(t, TestMixedSizeUDPFlowStaysOnOneDirector)
}

// Some drivers leave all but the Ethernet header outside the linear part of an sk_buff.
// A packet socket does the same with a frame that is larger than a page.
func TestHeadersOutsideLinearPartOfSkbAreRead(t *testing.T) {
	need.BPF(t)
	client, d := newHost(t, "client"), newHost(t, "d1")
	client.connect(d, "eth1")
	client.run("ip link set eth1 mtu 9000")
	d.run("ip link set eth0 mtu 9000")
	cfg, sent := testConfig(time.Minute), flow{proto: partition.TCP, port: 40001}
	cfg.Plan.VIPs = partition.Hosts(vip, vip6)
	bucket := cfg.Plan.Bucket(cfg.Plan.Default, netip.AddrPortFrom(vip, sent.port), netip.AddrPortFrom(vip, port))
	f := d.openLeasedFilter(t, openFilter, cfg, partition.SetOf(bucket))
	out := client.openWire("eth1")
	// The link may take a while to come up.
	(&network{t: t}).eventually(func() string {
		for _, sent.v6 = range []bool{false, true} {
			out.send(!sent.v6, append(sent.packet(1, sent.v6), make([]byte, 8000)...))
		}
		all, err := f.Buckets()
		if err != nil {
			t.Fatal(err)
		}
		if n := all[bucket]; n.OpenOurs == 0 || n.RestOurs == 0 {
			return fmt.Sprintf("%+v, want a SYN over IPv6 and an ACK over IPv4", n)
		}
		return ""
	})
}

// The table guards a new address before the program tags its packets. Those that arrive in between,
// as for an address that comes from VRRP, show no firewall rule.
func TestAddingAddressThatIsInUseIsNoLossOfTags(t *testing.T) {
	need.BPF(t)
	client, d := newHost(t, "client"), newHost(t, "d1")
	client.connect(d, "eth1")
	added := vip.Next()
	d.run(fmt.Sprintf("ip link set eth0 address %v", sharedMAC))
	d.run(fmt.Sprintf("ip address add %v/24 dev eth0", added))
	cfg := testConfig(time.Minute)
	cfg.Own = true
	f := d.openLeasedFilter(t, openTC, cfg, partition.FullSet(cfg.Plan.Buckets)).(*bpf.Filter)
	d.do(f.CheckTags)

	client.run("ip address add 10.9.0.1/24 dev eth1")
	client.run(fmt.Sprintf("ip neighbour add %v lladdr %v dev eth1", added, sharedMAC))
	var sender, receiver net.Conn
	address := net.UDPAddrFromAddrPort(netip.AddrPortFrom(added, port))
	d.do(func() (err error) {
		receiver, err = net.ListenUDP("udp4", address)
		return err
	})
	defer receiver.Close()
	client.do(func() (err error) {
		sender, err = net.DialUDP("udp4", nil, address)
		return err
	})
	defer sender.Close()
	sendAndAwait := func() (problem string) {
		_, sendErr := sender.Write([]byte("x"))
		receiver.SetReadDeadline(time.Now().Add(100 * time.Millisecond))
		if _, err := receiver.Read(make([]byte, 1)); err != nil {
			return errors.Join(sendErr, err).Error()
		}
		return ""
	}
	// The link may take a while to come up.
	(&network{t: t}).eventually(sendAndAwait)

	next := cfg.Plan
	next.VIPs = partition.Hosts(vip, added)
	nft.AtEachStep(func() { d.do(func() error { return f.Prepare(next, next) }) }, func(int) { sendAndAwait() })
	if s, err := f.Stats(); err != nil || s.Lapsed == 0 {
		t.Fatalf("no packet came between the table and the program: %+v, %v", s, err)
	}
	d.do(f.CheckTags)
}

// In mode single the program decides frames to the own MAC before any forward.Relabeler. So those that
// it refuses never reach the table, and show no firewall rule.
func TestOnlyAdmittedPacketsToOwnMACShowLossOfTags(t *testing.T) {
	need.BPF(t)
	client, d := newHost(t, "client"), newHost(t, "d1")
	client.connect(d, "eth1")
	const ownMAC = "02:00:00:00:00:01"
	d.run("ip link set eth0 address " + ownMAC)
	d.run(fmt.Sprintf("ip address add %v/24 dev eth0", vip))
	cfg := testConfig(time.Minute)
	cfg.Relabeled = true
	f := d.openLeasedFilter(t, openTC, cfg, partition.Set{}).(*bpf.Filter)
	d.do(f.CheckTags)

	client.run("ip address add 10.9.0.1/24 dev eth1")
	client.run(fmt.Sprintf("ip neighbour add %v lladdr %v dev eth1", vip, ownMAC))
	var sender net.Conn
	client.do(func() (err error) {
		sender, err = net.Dial("udp4", netip.AddrPortFrom(vip, port).String())
		return err
	})
	defer sender.Close()
	// The link may take a while to come up.
	(&network{t: t}).eventually(func() string {
		_, sendErr := sender.Write([]byte("x"))
		if s, err := f.Stats(); err != nil || s.Foreign == 0 {
			return fmt.Sprintf("the program has dropped no packet: %v", errors.Join(sendErr, err))
		}
		return ""
	})
	d.do(f.CheckTags)

	// Packets that the program has admitted show such a rule.
	d.run("nft add table ip shaper ; add chain ip shaper mark_all { type filter hook prerouting priority 0 ; } ; add rule ip shaper mark_all meta priority set 1:1")
	all := partition.FullSet(cfg.Plan.Buckets)
	d.do(func() error { return f.Apply(nft.Desired{Open: all, Rest: all}) })
	(&network{t: t}).eventually(func() string {
		_, sendErr := sender.Write([]byte("x"))
		var err error
		d.do(func() error {
			err = f.CheckTags()
			return nil
		})
		if !errors.Is(err, bpf.ErrTagLost) {
			return fmt.Sprintf("the rule went unnoticed: %v", errors.Join(sendErr, err))
		}
		return ""
	})
}

// droppedEarly returns how many frames were dropped before any chain could count them.
func (d *director) droppedEarly() int {
	if !usesBPF(d) {
		return 0
	}
	s, err := d.filter.Stats()
	if err != nil {
		d.t.Fatal(err)
	}
	return int(s.Dropped())
}

// mayHaveSplitQuote reports whether p is an ICMP error whose first fragment may end before the
// quoted ports. The BPF program drops those.
func (p *generatedPacket) mayHaveSplitQuote() bool {
	if len(p.frames) == 1 || !strings.HasPrefix(p.kind, "ICMP error") {
		return false
	}
	first, all := 0, 0
	for _, piece := range p.frames {
		first, all = max(first, len(piece)), all+len(piece)
	}
	if p.is4() {
		return first-4*int(p.whole[0]&15) < 8+20+4
	}
	const fragmentHeader = 8
	// Each fragment repeats these headers.
	headers := (all - len(p.whole) - fragmentHeader) / (len(p.frames) - 1)
	return first-headers < 8+40+fragmentHeader+4
}

// connectViaXDP is like connect, but frames arrive as from a network card, without an sk_buff.
// A relay in between redirects them by XDP, so the receiver needs an XDP program. If lose is
// set, the relay drops the frames instead.
func (h *host) connectViaXDP(to *host, device string, lose bool) {
	relay := newHost(h.t, "relay")
	h.connect(relay, device)
	relay.connect(to, "out")
	if lose {
		relay.runXDP(dropAll)
		return
	}
	relay.runXDP(asm.Mov.Imm(asm.R1, int32(relay.linkIndex("out"))), asm.Mov.Imm(asm.R2, 0), asm.FnRedirect.Call())
}

var dropAll, passAll = asm.Mov.Imm(asm.R0, 1), asm.Mov.Imm(asm.R0, 2) // XDP_DROP, XDP_PASS

// runXDP attaches a program to the driver of eth0.
func (h *host) runXDP(code ...asm.Instruction) { h.runProgram(ebpf.XDP, ebpf.AttachXDP, code) }

// runTC attaches a program to the ingress of eth0.
func (h *host) runTC(code ...asm.Instruction) {
	h.runProgram(ebpf.SchedCLS, ebpf.AttachTCXIngress, code)
}

func (h *host) runProgram(kind ebpf.ProgramType, hook ebpf.AttachType, code asm.Instructions) {
	index := h.linkIndex("eth0")
	h.do(func() error {
		p, err := ebpf.NewProgram(&ebpf.ProgramSpec{Type: kind, AttachType: hook, Instructions: append(code, asm.Return())})
		if err != nil {
			return err
		}
		l, err := link.AttachRawLink(link.RawLinkOptions{Program: p, Target: index, Attach: hook})
		if errors.Is(err, unix.EINVAL) && kind == ebpf.SchedCLS { // no tcx before Linux 6.6
			device := &netlink.Device{Index: index}
			return errors.Join(nl.IngressFilterKind{Priority: 1}.FilterOn(&netlink.Handle{}, device, 0).Attach(p.FD()), p.Close())
		}
		if err == nil {
			h.t.Cleanup(func() { l.Close() })
		}
		return errors.Join(err, p.Close())
	})
}

func (h *host) linkIndex(device string) int {
	var l netlink.Link
	h.do(func() (err error) { l, err = netlink.LinkByName(device); return err })
	return l.Attrs().Index
}
