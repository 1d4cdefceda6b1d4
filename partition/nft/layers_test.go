package nft_test

import (
	"errors"
	"fmt"
	"net"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cilium/ebpf"
	"github.com/vishvananda/netlink"

	"saru/internal/kernel/nl"
	"saru/partition"
	"saru/partition/bpf"
	"saru/partition/forward"
	"saru/partition/nft"
	"saru/test/lib/need"
)

// A layeredDirector has the BPF program, its table, and a Fence or a Relabeler.
type layeredDirector struct {
	*director
	network *network
	program *bpf.Filter
	fence   *forward.Fence
	// clientsMACs are the destinations of the clients' frames.
	clientsMACs []net.HardwareAddr
}

// newUnfilteredDirector returns a director that serves its client without any layer. Both hosts run the
// commands before they get their addresses on eth0.
func newUnfilteredDirector(t *testing.T, commands ...string) *layeredDirector {
	d := &layeredDirector{director: &director{host: newHost(t, "d1"), received: map[uint32]int{}}}
	d.network = &network{t: t, client: newHost(t, "client"), directors: []*director{d.director}}
	d.network.client.connect(d.host, "eth0")
	for _, command := range commands {
		d.run(command)
		d.network.client.run(command)
	}
	d.network.client.run("ip addr add 10.9.0.1/24 dev eth0")
	d.run("ip addr add 10.9.0.2/24 dev eth0")
	d.run("ip addr add 10.9.0.100/32 dev lo")
	d.serve()
	ownMAC, _ := net.ParseMAC(d.mac("eth0"))
	d.clientsMACs = []net.HardwareAddr{ownMAC}
	return d
}

// newLayeredDirector returns a director in mode forward or single, with all buckets and without a lease.
func newLayeredDirector(t *testing.T, mode string, o bpf.Options, awaitsRelabeler *atomic.Bool) *layeredDirector {
	d := newUnfilteredDirector(t)
	ownMAC := d.clientsMACs[0]
	cfg := testConfig(time.Hour)
	if mode == "forward" {
		cfg.Own = true
		cfg.MAC = ownMAC
		cfg.Flooded = sharedMAC
		d.clientsMACs = append(d.clientsMACs, sharedMAC)
	} else {
		cfg.Relabeled = true
		cfg.AwaitsRelabeler = awaitsRelabeler
	}
	d.do(func() (err error) { d.program, err = bpf.Open(cfg, o); return err })
	t.Cleanup(func() { d.program.Close() })
	d.do(func() (err error) {
		if mode == "forward" {
			d.fence, err = forward.OpenFence("eth0", cfg.ShareID, cfg.Plan.VIPs)
			return err
		}
		relabeler, err := forward.OpenRelabeler("eth0", cfg.ShareID, cfg.Plan.VIPs, sharedMAC)
		d.fence = relabeler.Fence
		return err
	})
	t.Cleanup(func() { d.fence.Close() })
	all := partition.FullSet(cfg.Plan.Buckets)
	d.do(func() error { return d.program.Apply(nft.Desired{Open: all, Rest: all}) })
	// Wait until the link is up.
	d.network.client.run("ping -c 1 -w 10 10.9.0.2")
	return d
}

func (d *layeredDirector) renewLease() {
	d.do(func() error { return d.program.Arm(1) })
	d.do(func() error { return d.program.Confirm(1) })
}

func (d *layeredDirector) remove(layer string) {
	switch layer {
	case "program":
		d.do(d.program.CloseButKeepTable)
	case "fence":
		d.do(d.fence.Close)
	case "table":
		d.run("nft flush ruleset")
	}
}

// checkCopies sends a whole and a fragmented datagram to each of the clients' MACs.
func (d *layeredDirector) checkCopies(when string, want int) {
	d.t.Helper()
	var sent []uint32
	for _, mac := range d.clientsMACs {
		d.network.client.run("ip neigh replace 10.9.0.100 dev eth0 lladdr " + mac.String())
		sent = append(sent, d.network.send(40001, 64), d.network.send(40001, 4000))
	}
	patience := []time.Duration{100 * time.Millisecond, 10 * time.Second}[want]
	for i, got := range d.network.awaitCopies(sent, patience) {
		if got[0] != want {
			d.t.Errorf("%s: %d copies of datagram %d, want %d", when, got[0], i, want)
		}
	}
}

// The kernel would accept every frame to the own MAC. The BPF program, the Fence or Relabeler, and the
// table each prevent that on their own. Only the program admits a frame, and only under its lease.
func TestFramesToOwnMACAreAdmittedOnlyByProgramWithLease(t *testing.T) {
	need.BPF(t)
	for _, mode := range []string{"forward", "single"} {
		for _, o := range []bpf.Options{{}, {SkipsLaterPrograms: true}, {Late: true}} {
			for _, removed := range [][]string{nil, {"fence"}, {"program"}, {"table"}, {"program", "fence"}, {"program", "table"}, {"fence", "table"}} {
				d := newLayeredDirector(t, mode, o, nil)
				hasProgram := !slices.Contains(removed, "program")
				if !hasProgram {
					d.renewLease()
				}
				for _, layer := range removed {
					d.remove(layer)
				}
				when := fmt.Sprintf("mode %s, %+v, without %q", mode, o, removed)
				d.checkCopies(when, 0)
				if hasProgram {
					d.renewLease()
					d.checkCopies(when+", with a lease", 1)
				}
			}
		}
	}
}

// The clients of a killed keepalived are served without a lease. From the moment that the Relabeler has
// their address they need one, although the program and the table are still the old ones.
func TestProgramLeavesRefusalToRelabelerThatItAwaits(t *testing.T) {
	need.BPF(t)
	var isAwaited atomic.Bool
	isAwaited.Store(true)
	d := newLayeredDirector(t, "single", bpf.Options{SkipsLaterPrograms: true}, &isAwaited)
	d.checkCopies("with the address", 0)
	d.do(func() error { return d.fence.SetVIPs(nil) })
	d.checkCopies("without the address", 1)
	d.do(func() error { return d.fence.SetVIPs(partition.Hosts(vip)) })
	d.renewLease()
	d.checkCopies("with the address and a lease", 1)
}

// In mode single the program outlives a crash. It has no lease then, and drops all packets that reach it.
func TestProgramLeftByCrashInModeSingleDoesNotStopAnotherMode(t *testing.T) {
	need.BPF(t)
	d := newLayeredDirector(t, "single", bpf.Options{}, nil)
	d.do(func() error {
		device, err := netlink.LinkByName("eth0")
		if err != nil {
			return err
		}
		place := nl.IngressFilterKind{Name: "filter", Priority: 0x100}.FilterOn(&netlink.Handle{}, device, 1)
		id, err := place.AttachedProgramID()
		if err != nil {
			return err
		}
		leftover, err := ebpf.NewProgramFromID(ebpf.ProgramID(id))
		if err != nil {
			return err
		}
		defer leftover.Close()
		return errors.Join(d.program.Close(), d.fence.Close(), place.Attach(leftover.FD()))
	})

	cfg := testConfig(time.Hour)
	d.do(func() (err error) { d.program, err = bpf.Open(cfg, bpf.Options{}); return err })
	all := partition.FullSet(cfg.Plan.Buckets)
	d.do(func() error { return d.program.Apply(nft.Desired{Open: all, Rest: all}) })
	d.renewLease()
	d.clientsMACs = []net.HardwareAddr{sharedMAC}
	d.checkCopies("in mode flood", 1)
}

// Each chain with a hook costs every packet that passes the hook, also the packets of other shares.
func TestTableBesideProgramHasOneChainOnPacketsWayIn(t *testing.T) {
	need.BPF(t)
	for _, mode := range []string{"forward", "single"} {
		d := newLayeredDirector(t, mode, bpf.Options{}, nil)
		var hooks []string
		for _, m := range regexp.MustCompile(`hook (\w+)`).FindAllStringSubmatch(d.run("nft list ruleset"), -1) {
			hooks = append(hooks, m[1])
		}
		slices.Sort(hooks)
		// The chain at the output hook holds back resets, and MuteAtInput moves it.
		if got := strings.Join(hooks, " "); got != "input output" {
			t.Errorf("mode %s has chains at the hooks %s", mode, got)
		}
	}
}

// The packets of all other shares pass a share's hooked chains, and pay for each rule there.
func TestSingleOwnersLocalShareHasTwoRulesInOtherPacketsWay(t *testing.T) {
	d := newHost(t, "d1")
	newHost(t, "client").connect(d, "eth0")
	cfg := testConfig(time.Minute)
	cfg.Plan.VIPs = partition.Hosts(vip)
	cfg.Relabeled = true
	cfg.ResetsAtOnce = true
	var table nft.Companion
	d.do(func() (err error) { table, err = nft.OpenCompanion(cfg); return err })
	t.Cleanup(func() { table.Close() })
	hooked := regexp.MustCompile(`(?s)hook (\w+)[^\n]*\n(.*?)\n\t}`).FindAllStringSubmatch(d.run("nft list ruleset"), -1)
	if len(hooked) != 1 || hooked[0][1] != "input" || strings.Count(hooked[0][2], "\n") != 1 {
		t.Errorf("the hooked chains are %q", hooked)
	}
}
