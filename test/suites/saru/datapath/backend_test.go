package datapath

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"

	"saru/test/lib/need"
	"saru/test/lib/sarulab"
)

// Directors with nftables, tc and XDP share. None accepts a datagram that another accepts,
// also when one is stopped, or is killed and comes back with another backend.
func TestBPFAndNftablesDirectorsServeTogether(t *testing.T) {
	need.BPF(t)
	need.Kernel(t, need.Cluster)
	l := sarulab.NewFlooded(t, 3)
	rules, tc, xdp := l.Nodes[0], l.Nodes[1], l.Nodes[2]
	rules.EditOwnConfig("[share]", "[share]\nbackend = 'nftables'")
	tc.EditOwnConfig("[share]", "[share]\nbackend = 'bpf'")
	xdp.EditOwnConfig("[share]", "[share]\nbackend = 'bpf'\nxdp = true")
	l.Start()
	stop := l.StartTraffic()
	defer stop()
	serves := func(n *sarulab.Node, backend string) {
		l.Eventually(n.Name+" serves by "+backend, func() string {
			st, err := n.Status()
			if f := st.Filter; err != nil || f.Backend != backend || f.XDP != (n == xdp) || f.AcceptedPackets == 0 || f.DroppedPackets == 0 || !f.IsIntact {
				return fmt.Sprintf("%+v, %v", f, err)
			}
			return ""
		})
	}
	serves(tc, "bpf")
	serves(xdp, "bpf")
	l.CheckFailover("SIGSTOP", func() { xdp.Signal(syscall.SIGSTOP) }, "SIGCONT", func() { xdp.Signal(syscall.SIGCONT) })
	tc.EditOwnConfig("'bpf'", "'nftables'")
	l.CheckFailover("SIGKILL", tc.Kill, "start with nftables", tc.Start)
	serves(tc, "nftables")
	rules.EditOwnConfig("'nftables'", "'bpf'")
	l.CheckFailover("SIGKILL", rules.Kill, "start with bpf", rules.Start)
	serves(rules, "bpf")
	stop()
	l.CheckNoDuplicates()
}

// If the backend cannot work, saru prints one line with the remedy and exits with status 2.
func TestUnusableBPFBackendIsRefused(t *testing.T) {
	need.BPF(t)
	l := sarulab.NewFlooded(t, 1)
	d := l.Nodes[0]
	refused := func(wantText string, by ...string) {
		t.Helper()
		l.Must(os.WriteFile(d.Conf+".log", nil, 0o600))
		d.StartWith(nil, by...)
		status := d.Wait()
		out, err := os.ReadFile(d.Conf + ".log")
		l.Must(err)
		if status != 2 || !strings.Contains(string(out), wantText) || strings.Count(string(out), "\n") != 1 {
			t.Errorf("status %d, %q; want 2 and one line with %q", status, out, wantText)
		}
		l.CheckKernelIsClean(d)
	}
	l.Must(d.Sh("ip link add br0 type bridge; ip link set br0 up"))
	l.EditConfig(`interface = "eth0"`, "interface = 'br0'\nbackend = 'bpf'\nxdp = true")
	refused("br0: its driver does not support XDP")
	refused("without CAP_BPF", "setpriv", "--bounding-set=-bpf,-sys_admin")
	l.EditConfig("'bpf'", "'nftables'")
	refused(`share.xdp = true: only with backend "bpf"`)
	l.EditConfig("'nftables'", "'bpf'")
	l.EditConfig(sarulab.FloodModeKey, sarulab.ForwardModeKey)
	refused(`share.xdp = true: mode "forward" forwards`)
}

// saru notices when its program or its table is removed, warns, and serves again.
func TestRemovedBPFProgramIsRestored(t *testing.T) {
	need.BPF(t)
	need.Kernel(t, need.Cluster)
	for _, setup := range []string{sarulab.SetupFlood, sarulab.SetupForward, sarulab.SetupNAT} {
		t.Run(setup, func(t *testing.T) {
			s := sarulab.NewDamagedPair(t, setup)
			s.EditConfig("[share]", "[share]\nbackend = 'bpf'")
			s.Start()
			s.AwaitWarningAfter("replaced the BPF program", func() { s.Must(sarulab.InNamespace(s.Victim.NS, detachProgram)) })
			s.AwaitServed("the program's removal", 2)
			s.AwaitWarningAfter("nftables table", func() { s.Must(s.Victim.Sh("nft flush ruleset")) })
			s.AwaitScriptSuccess("nft list chain inet saru mute_ip")
			s.AwaitServed("a flush", 2)
		})
	}
}

// detachProgram removes the program at the ingress of eth0, as bpftool or tc would.
func detachProgram() error {
	eth0, err := net.InterfaceByName("eth0")
	if err != nil {
		return err
	}
	tcx, err := link.QueryPrograms(link.QueryOptions{Target: eth0.Index, Attach: ebpf.AttachTCXIngress})
	if err != nil || len(tcx.Programs) == 0 {
		return exec.Command("tc", "qdisc", "del", "dev", "eth0", "clsact").Run()
	}
	id, _ := tcx.Programs[0].LinkID()
	l, err := link.NewFromID(id)
	if err != nil {
		return err
	}
	defer l.Close()
	return l.Detach()
}

// Directors with backend nfqueue share like any others. No datagram is accepted twice, a
// stopped director accepts none, and a killed director's share is taken over.
func TestNfqueueBackendKeepsServingDuringFailures(t *testing.T) {
	need.NFQueue(t)
	l := sarulab.New(t, 3, "")
	l.EditConfig("[share]", "[share]\nbackend = \"nfqueue\"")
	l.Start()
	stop := l.StartTraffic()
	defer stop()
	d1, d2, d3 := l.Nodes[0], l.Nodes[1], l.Nodes[2]
	mark := time.Now()
	time.Sleep(time.Second)
	l.LogTraffic("steady", mark)
	if s := l.Ledger.Between(mark, time.Now().Add(-50*time.Millisecond)); s.Lost > s.Sent/20 || len(s.By) != 3 {
		t.Errorf("steady state loses %d of %d datagrams, accepted by %v", s.Lost, s.Sent, s.By)
	}

	l.CheckFailover("SIGSTOP", func() { d3.Signal(syscall.SIGSTOP) }, "SIGCONT", func() { d3.Signal(syscall.SIGCONT) })
	l.CheckFailover("SIGKILL", d2.Kill, "restart", d2.Start)
	st, err := d1.Status()
	if f := st.Filter; err != nil || f.Backend != "nfqueue" || f.AcceptedPackets == 0 || f.DroppedPackets == 0 || !f.IsIntact {
		t.Errorf("status: %+v, %v", f, err)
	}
	l.CheckPlannedMove("SIGTERM of the master", func() { l.StopCleanly(d1) }, "start", d1.Start)
	stop()
	l.CheckNoDuplicates()
}
