package datapath

import (
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/cilium/ebpf/link"
	"github.com/vishvananda/netlink"

	"saru/test/lib/need"
	"saru/test/lib/sarulab"
)

// awaitAdmission waits until n admits further packets.
func awaitAdmission(n *sarulab.Node) {
	n.Helper()
	before, err := n.Status()
	n.Must(err)
	n.Eventually(n.Name+" admits packets", func() string {
		if st, err := n.Status(); err != nil || st.Filter.AcceptedPackets <= before.Filter.AcceptedPackets {
			return fmt.Sprint("no more than before; ", err)
		}
		return ""
	})
}

// unitCapabilitiesWrapper returns a command that runs another one with the capabilities of saru.service.
func unitCapabilitiesWrapper(t *testing.T) []string {
	need.Programs(t, "setpriv")
	set := strings.ReplaceAll(" "+strings.ToLower(sarulab.UnitValue(t, "CapabilityBoundingSet")), " cap_", ",+")
	return []string{"setpriv", "--no-new-privs", "--bounding-set", "-all" + set}
}

// Each reload of the addresses loads new programs. CAP_BPF suffices for them all.
func TestAutoBackendKeepsBPFWithOnlyTheUnitsCapabilities(t *testing.T) {
	need.BPF(t)
	need.Kernel(t, need.CountedClock)
	l := sarulab.NewChangingAddresses(t, "backend = 'auto'")
	for _, n := range l.Nodes {
		n.StartWith(nil, unitCapabilitiesWrapper(t)...)
	}
	l.AwaitBuckets("all share", l.SharedBy(2))
	d1 := l.Nodes[0]
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", d1.Cmd.Process.Pid))
	l.Must(err)
	if want := "CapPrm:\t00000080008074e0"; !strings.Contains(string(status), want) {
		t.Fatalf("want %s:\n%s", want, status)
	}
	// The second list is too long for the program's constants, and needs its maps.
	for _, added := range [][]string{{sarulab.VIP6}, {"10.9.0.101", "10.9.0.102", "10.9.0.103", "10.9.0.104", "10.9.0.105"}} {
		for _, n := range l.Nodes {
			l.ReloadAddresses(n, `["`+sarulab.VIP4+`", "`+strings.Join(added, `", "`)+`"]`)
		}
		l.AwaitAnswers(2, sarulab.VIP4, added[len(added)-1])
	}
	for _, n := range l.Nodes {
		n.AwaitBackend("bpf", "allow it")
	}
	d1.AwaitVerboseStatusText("auto, using bpf")
	d1.CheckOutput("check --verbose", 0, "auto takes bpf for share 1")
}

// Directors that chose differently form a healthy cluster, and each says why it chose so. A
// director that chooses anew after a crash finds nothing of the other backend in its way.
func TestAutoBackendTakesNftablesWhereBPFIsUnsafe(t *testing.T) {
	need.BPF(t)
	need.Kernel(t, need.Cluster)
	l := sarulab.NewFlooded(t, 3)
	l.EditConfig("[share]", "[share]\nbackend = 'auto'")
	plain, crowded, unprivileged := l.Nodes[0], l.Nodes[1], l.Nodes[2]
	l.Must(sarulab.InNamespace(crowded.NS, func() error { return addForeignTCFilter(tcActUnspec) }))
	const neighbour = "another tool has a tc program or filter at the ingress of eth0"
	crowded.CheckOutput("check --verbose", 0, "auto takes nftables for share 1: "+neighbour)
	withoutBPF := func() { unprivileged.StartWith(nil, "setpriv", "--bounding-set=-bpf,-sys_admin") }
	plain.Start()
	crowded.Start()
	withoutBPF()
	l.AwaitBuckets("all share", l.SharedBy(3))
	stop := l.StartTraffic()
	defer stop()
	plain.AwaitBackend("bpf", "allow it")
	crowded.AwaitBackend("nftables", neighbour)
	crowded.AwaitLogText(neighbour)
	unprivileged.AwaitBackend("nftables", "without CAP_BPF")
	unprivileged.AwaitVerboseStatusText("auto, using nftables: operation not permitted without CAP_BPF")
	plain.AwaitExit("health", 0, "")

	unprivileged.Kill()
	unprivileged.Start()
	unprivileged.AwaitBackend("bpf", "allow it")
	awaitAdmission(unprivileged)
	listObjects := func(n *sarulab.Node) []string {
		names := regexp.MustCompile(`(table \w+|chain|set|map) \S+ \{`).FindAllString(l.RunIn(n.NS, "nft --terse list ruleset"), -1)
		return slices.Sorted(slices.Values(names))
	}
	if got, want := listObjects(unprivileged), listObjects(plain); !slices.Equal(got, want) || len(want) == 0 {
		t.Errorf("after the backend nftables the ruleset has\n%s\nand without it\n%s", got, want)
	}
	unprivileged.Kill()
	withoutBPF()
	unprivileged.AwaitBackend("nftables", "without CAP_BPF")
	awaitAdmission(unprivileged)
	stop()
	l.CheckNoDuplicates()
}

// An agent that is rolled out to all directors puts its program before saru's, and hides every frame
// from it. No director is left to which the probes could move the share.
func TestAutoBackendServesOnWhenAnotherToolHidesFramesEverywhere(t *testing.T) {
	need.BPF(t)
	need.Kernel(t, need.Cluster)
	l := sarulab.New(t, 2, "")
	l.EditConfig("[share]", "[share]\nbackend = 'auto'")
	l.Start()
	stop := l.StartTraffic()
	defer stop()
	hide, err := ebpf.NewProgram(&ebpf.ProgramSpec{Type: ebpf.SchedCLS, Instructions: asm.Instructions{asm.Mov.Imm(asm.R0, tcActOK), asm.Return()}})
	l.Must(err)
	defer hide.Close()
	for _, n := range l.Nodes {
		n.AwaitBackend("bpf", "allow it")
		l.Must(sarulab.InNamespace(n.NS, func() error {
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
	for _, n := range l.Nodes {
		n.AwaitBackend("nftables", "another tool has a tc program")
		awaitAdmission(n)
	}
	l.Nodes[0].AwaitExit("health", 0, "")
	stop()
	l.CheckNoDuplicates()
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
		LinkIndex: eth0.Attrs().Index, Parent: netlink.HANDLE_MIN_INGRESS, Protocol: syscall.ETH_P_ALL, Priority: 1,
		Fd: program.FD(), Name: "other", DirectAction: true,
	})
}

// Another tool takes the place of saru's XDP program, so that BPF cannot be restored. The director
// goes on with nftables, and after a restart with BPF but without XDP.
func TestAutoBackendChangesToNftablesWhenBPFFails(t *testing.T) {
	need.BPF(t)
	need.Kernel(t, need.Cluster)
	l := sarulab.NewFlooded(t, 2)
	l.EditConfig("[share]", "[share]\nbackend = 'auto'\nxdp = true")
	l.Start()
	stop := l.StartTraffic()
	defer stop()
	d := l.Nodes[1]
	d.AwaitBackend("bpf", "allow it")
	const xdpPass = 2
	pass, err := ebpf.NewProgram(&ebpf.ProgramSpec{Type: ebpf.XDP, AttachType: ebpf.AttachXDP, Instructions: asm.Instructions{asm.Mov.Imm(asm.R0, xdpPass), asm.Return()}})
	l.Must(err)
	defer pass.Close()
	// The daemon is held, because it would restore its program between the two steps.
	d.Signal(syscall.SIGSTOP)
	l.Must(detachXDPProgram(d))
	l.Must(sarulab.InNamespace(d.NS, func() error {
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
	d.Signal(syscall.SIGCONT)
	d.AwaitBackend("nftables", "BPF failed while saru ran: cannot attach an XDP program")
	awaitAdmission(d)
	l.Nodes[0].AwaitExit("health", 0, "")

	d.Kill()
	d.Start()
	d.AwaitBackend("bpf", "without XDP: cannot attach an XDP program to eth0: it has one already")
	awaitAdmission(d)
	stop()
	l.CheckNoDuplicates()
}

// detachXDPProgram detaches the XDP link that n's daemon holds.
func detachXDPProgram(n *sarulab.Node) error {
	out, err := exec.Command("sh", "-c", fmt.Sprintf("grep -hs -A1 'link_type:.xdp' /proc/%d/fdinfo/*", n.Cmd.Process.Pid)).Output()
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
