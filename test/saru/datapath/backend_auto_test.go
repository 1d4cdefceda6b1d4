package main

import (
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/cilium/ebpf/link"
	"github.com/vishvananda/netlink"

	"saru/test/need"
)

// awaitBackend waits until n admits packets by a backend, for a reason that has the text why.
func (n *node) awaitBackend(backend, why string) {
	n.Helper()
	n.eventually(n.name+" serves by "+backend, func() string {
		st, err := n.status()
		if err != nil {
			return err.Error()
		}
		if f := st.Filter; f.Backend != backend || !strings.Contains(f.BackendReason, why) || !f.IsIntact || st.Share.OpenBuckets == 0 || st.Share.LeaseLeftMS == 0 {
			return fmt.Sprintf("%+v", f)
		}
		return ""
	})
}

// awaitAdmission waits until n admits further packets.
func (n *node) awaitAdmission() {
	n.Helper()
	before, err := n.status()
	n.must(err)
	n.eventually(n.name+" admits packets", func() string {
		if st, err := n.status(); err != nil || st.Filter.AcceptedPackets <= before.Filter.AcceptedPackets {
			return fmt.Sprint("no more than before; ", err)
		}
		return ""
	})
}

// unitCapabilitiesWrapper returns a command that runs another one with the capabilities of saru.service.
func unitCapabilitiesWrapper(t *testing.T) []string {
	need.Programs(t, "setpriv")
	set := strings.ReplaceAll(" "+strings.ToLower(unitValue(t, "CapabilityBoundingSet")), " cap_", ",+")
	return []string{"setpriv", "--no-new-privs", "--bounding-set", "-all" + set}
}

// Each reload of the addresses loads new programs. CAP_BPF suffices for them all.
func TestAutoBackendKeepsBPFWithOnlyTheUnitsCapabilities(t *testing.T) {
	need.BPF(t)
	need.Kernel(t, need.CountedClock)
	l := newAddressLab(t, "backend = 'auto'")
	for _, n := range l.nodes {
		n.startWith(nil, unitCapabilitiesWrapper(t)...)
	}
	l.awaitBuckets("all share", l.sharedBy(2))
	d1 := l.nodes[0]
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", d1.cmd.Process.Pid))
	l.must(err)
	if want := "CapPrm:\t0000008000807400"; !strings.Contains(string(status), want) {
		t.Fatalf("want %s:\n%s", want, status)
	}
	// The second list is too long for the program's constants, and needs its maps.
	for _, added := range [][]string{{vip6}, {"10.9.0.101", "10.9.0.102", "10.9.0.103", "10.9.0.104", "10.9.0.105"}} {
		for _, n := range l.nodes {
			l.reloadAddresses(n, `["`+vip4+`", "`+strings.Join(added, `", "`)+`"]`)
		}
		l.awaitAnswers(2, vip4, added[len(added)-1])
	}
	for _, n := range l.nodes {
		n.awaitBackend("bpf", "allow it")
	}
	d1.awaitStatusText("auto, using bpf")
	d1.checkOutput("check --verbose", 0, "auto takes bpf for share 1")
}

// Directors that chose differently form a healthy cluster, and each says why it chose so. A
// director that chooses anew after a crash finds nothing of the other backend in its way.
func TestAutoBackendTakesNftablesWhereBPFIsUnsafe(t *testing.T) {
	need.BPF(t)
	need.Kernel(t, need.Cluster)
	l := newLab(t, 3, "")
	l.editConfig("[share]", "[share]\nbackend = 'auto'")
	plain, crowded, unprivileged := l.nodes[0], l.nodes[1], l.nodes[2]
	l.must(inNamespace(crowded.ns, func() error { return addForeignTCFilter(tcActUnspec) }))
	const neighbour = "another tool has a tc program or filter at the ingress of eth0"
	crowded.checkOutput("check --verbose", 0, "auto takes nftables for share 1: "+neighbour)
	withoutBPF := func() { unprivileged.startWith(nil, "setpriv", "--bounding-set=-bpf,-sys_admin") }
	plain.start()
	crowded.start()
	withoutBPF()
	l.awaitBuckets("all share", l.sharedBy(3))
	stop := l.startTraffic()
	defer stop()
	plain.awaitBackend("bpf", "allow it")
	crowded.awaitBackend("nftables", neighbour)
	crowded.awaitLogText(neighbour)
	unprivileged.awaitBackend("nftables", "without CAP_BPF")
	unprivileged.awaitStatusText("auto, using nftables: operation not permitted without CAP_BPF")
	plain.awaitExit("health", 0, "")

	unprivileged.kill()
	unprivileged.start()
	unprivileged.awaitBackend("bpf", "allow it")
	unprivileged.awaitAdmission()
	if tables := l.run(unprivileged.ns, "nft list tables"); strings.Contains(tables, "netdev") {
		t.Errorf("a table of nftables is left:\n%s", tables)
	}
	unprivileged.kill()
	withoutBPF()
	unprivileged.awaitBackend("nftables", "without CAP_BPF")
	unprivileged.awaitAdmission()
	stop()
	l.checkNoDuplicates()
}

// An agent that is rolled out to all directors puts its program before saru's, and hides every frame
// from it. No director is left to which the probes could move the share.
func TestAutoBackendServesOnWhenAnotherToolHidesFramesEverywhere(t *testing.T) {
	need.BPF(t)
	need.Kernel(t, need.Cluster)
	l := newLab(t, 2, "")
	l.editConfig("[share]", "[share]\nbackend = 'auto'")
	l.start()
	stop := l.startTraffic()
	defer stop()
	hide, err := ebpf.NewProgram(&ebpf.ProgramSpec{Type: ebpf.SchedCLS, Instructions: asm.Instructions{asm.Mov.Imm(asm.R0, tcActOK), asm.Return()}})
	l.must(err)
	defer hide.Close()
	for _, n := range l.nodes {
		n.awaitBackend("bpf", "allow it")
		l.must(inNamespace(n.ns, func() error {
			eth0, err := net.InterfaceByName("eth0")
			if err != nil {
				return err
			}
			first, err := link.AttachTCX(link.TCXOptions{Program: hide, Interface: eth0.Index, Attach: ebpf.AttachTCXIngress, Anchor: link.Head()})
			if errors.Is(err, ebpf.ErrNotSupported) {
				return addForeignTCFilter(tcActOK)
			}
			if err == nil {
				t.Cleanup(func() { first.Close() })
			}
			return err
		}))
	}
	for _, n := range l.nodes {
		n.awaitBackend("nftables", "another tool has a tc program")
		n.awaitAdmission()
	}
	l.nodes[0].awaitExit("health", 0, "")
	stop()
	l.checkNoDuplicates()
}

// These verdicts of a tc program both let a frame pass. Only after the first do later programs see it.
const (
	tcActUnspec = -1
	tcActOK     = 0
)

// addForeignTCFilter makes a filter with a fixed verdict the first at the ingress of eth0.
func addForeignTCFilter(verdict int32) error {
	// Before Linux 6.6 a running saru has added the qdisc already.
	if out, err := exec.Command("tc", "qdisc", "replace", "dev", "eth0", "clsact").CombinedOutput(); err != nil {
		return fmt.Errorf("tc qdisc replace: %w: %s", err, out)
	}
	eth0, err := netlink.LinkByName("eth0")
	if err != nil {
		return err
	}
	program, err := ebpf.NewProgram(&ebpf.ProgramSpec{Type: ebpf.SchedCLS, Instructions: asm.Instructions{asm.Mov.Imm(asm.R0, verdict), asm.Return()}})
	if err != nil {
		return err
	}
	defer program.Close()
	return netlink.FilterAdd(&netlink.BpfFilter{
		FilterAttrs: netlink.FilterAttrs{LinkIndex: eth0.Attrs().Index, Parent: netlink.HANDLE_MIN_INGRESS, Protocol: syscall.ETH_P_ALL, Priority: 1},
		Fd:          program.FD(), Name: "other", DirectAction: true,
	})
}

// Another tool takes the place of saru's XDP program, so that BPF cannot be restored. The director
// goes on with nftables, and after a restart with BPF but without XDP.
func TestAutoBackendChangesToNftablesWhenBPFFails(t *testing.T) {
	need.BPF(t)
	need.Kernel(t, need.Cluster)
	l := newLab(t, 2, "")
	l.editConfig("[share]", "[share]\nbackend = 'auto'\nxdp = true")
	l.start()
	stop := l.startTraffic()
	defer stop()
	d := l.nodes[1]
	d.awaitBackend("bpf", "allow it")
	const xdpPass = 2
	pass, err := ebpf.NewProgram(&ebpf.ProgramSpec{Type: ebpf.XDP, AttachType: ebpf.AttachXDP, Instructions: asm.Instructions{asm.Mov.Imm(asm.R0, xdpPass), asm.Return()}})
	l.must(err)
	defer pass.Close()
	// The daemon is held, because it would restore its program between the two steps.
	d.signal(syscall.SIGSTOP)
	l.must(d.detachXDPProgram())
	l.must(inNamespace(d.ns, func() error {
		eth0, err := net.InterfaceByName("eth0")
		if err != nil {
			return err
		}
		other, err := link.AttachXDP(link.XDPOptions{Program: pass, Interface: eth0.Index, Flags: link.XDPDriverMode})
		if err == nil {
			t.Cleanup(func() { other.Close() })
		}
		return err
	}))
	d.signal(syscall.SIGCONT)
	d.awaitBackend("nftables", "BPF failed while saru ran: cannot attach an XDP program")
	d.awaitAdmission()
	l.nodes[0].awaitExit("health", 0, "")

	d.kill()
	d.start()
	d.awaitBackend("bpf", "without XDP: cannot attach an XDP program to eth0: it has one already")
	d.awaitAdmission()
	stop()
	l.checkNoDuplicates()
}

// detachXDPProgram detaches the XDP link that n's daemon holds.
func (n *node) detachXDPProgram() error {
	out, err := exec.Command("sh", "-c", fmt.Sprintf("grep -hs -A1 'link_type:.xdp' /proc/%d/fdinfo/*", n.cmd.Process.Pid)).Output()
	var id link.ID
	if _, scanErr := fmt.Sscanf(string(out), "link_type: xdp\nlink_id: %d", &id); scanErr != nil {
		return fmt.Errorf("no XDP link in %q: %w; %w", out, scanErr, err)
	}
	l, err := link.NewFromID(id)
	if err != nil {
		return err
	}
	defer l.Close()
	return l.Detach()
}
