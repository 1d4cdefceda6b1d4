package main

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/cilium/ebpf/link"

	kernel "saru/test/lab"
	"saru/test/need"
)

func markedKeys(b kernel.Backend) string {
	return strings.ReplaceAll(b.ConfigLines(), "\n", " # under test\n")
}

var shareSection = regexp.MustCompile(`(?m)^\[+share\]+\n(?:[^\[\n].*\n|\n)*`)

var (
	testedBackendLine  = regexp.MustCompile(`(?m)^.* # under test\n`)
	otherModeThanFlood = regexp.MustCompile(`mode *= *.(forward|auto|single)`)
)

func withoutTestedBackend(conf []byte) string { return string(testedBackendLine.ReplaceAll(conf, nil)) }

// useTestedBackend puts the test's backend into each share that has a filter and names no backend.
// It returns the backend that status must then name, or "" if it left the choice to the test.
func (n *node) useTestedBackend() kernel.Backend {
	conf, err := os.ReadFile(n.conf)
	// Mode routed has no filter.
	if err != nil || strings.Contains(string(conf), `mode = "routed"`) {
		return ""
	}
	b := kernel.TestedBackend(n.Name())
	if n.runsRelease {
		b = b.ForRelease()
	}
	if otherModeThanFlood.Match(conf) || len(shareSection.FindAll(conf, 2)) > 1 { // XDP is for one share of mode flood
		b = b.WithoutXDP()
	}
	lines := markedKeys(b)
	n.must(os.WriteFile(n.conf, []byte(shareSection.ReplaceAllStringFunc(withoutTestedBackend(conf), func(section string) string {
		if strings.Contains(section, "backend") || strings.Contains(section, "routed") {
			b = ""
			return section
		}
		return strings.Replace(section, "\n", "\n"+lines, 1)
	})), 0o600))
	return b
}

// Directors with nftables, tc and XDP share. None accepts a datagram that another accepts,
// also when one is stopped, or is killed and comes back with another backend.
func TestBPFAndNftablesDirectorsServeTogether(t *testing.T) {
	need.BPF(t)
	need.Kernel(t, need.Cluster)
	l := newLab(t, 3, "")
	rules, tc, xdp := l.nodes[0], l.nodes[1], l.nodes[2]
	rules.editOwnConfig("[share]", "[share]\nbackend = 'nftables'")
	tc.editOwnConfig("[share]", "[share]\nbackend = 'bpf'")
	xdp.editOwnConfig("[share]", "[share]\nbackend = 'bpf'\nxdp = true")
	l.start()
	stop := l.startTraffic()
	defer stop()
	serves := func(n *node, backend string) {
		l.eventually(n.name+" serves by "+backend, func() string {
			st, err := n.status()
			if f := st.Filter; err != nil || f.Backend != backend || f.XDP != (n == xdp) || f.AcceptedPackets == 0 || f.DroppedPackets == 0 || !f.IsIntact {
				return fmt.Sprintf("%+v, %v", f, err)
			}
			return ""
		})
	}
	serves(tc, "bpf")
	serves(xdp, "bpf")
	l.checkFailover("SIGSTOP", func() { xdp.signal(syscall.SIGSTOP) }, "SIGCONT", func() { xdp.signal(syscall.SIGCONT) })
	tc.editOwnConfig("'bpf'", "'nftables'")
	l.checkFailover("SIGKILL", tc.kill, "start with nftables", tc.start)
	serves(tc, "nftables")
	rules.editOwnConfig("'nftables'", "'bpf'")
	l.checkFailover("SIGKILL", rules.kill, "start with bpf", rules.start)
	serves(rules, "bpf")
	stop()
	l.checkNoDuplicates()
}

// If the backend cannot work, saru prints one line with the remedy and exits with status 2.
func TestUnusableBPFBackendIsRefused(t *testing.T) {
	need.BPF(t)
	l := newLab(t, 1, "")
	d := l.nodes[0]
	refused := func(wantText string, by ...string) {
		t.Helper()
		l.must(os.WriteFile(d.conf+".log", nil, 0o600))
		d.startWith(nil, by...)
		status := d.wait()
		out, err := os.ReadFile(d.conf + ".log")
		l.must(err)
		if status != 2 || !strings.Contains(string(out), wantText) || strings.Count(string(out), "\n") != 1 {
			t.Errorf("status %d, %q; want 2 and one line with %q", status, out, wantText)
		}
		l.checkKernelIsClean(d)
	}
	l.must(d.sh("ip link add br0 type bridge; ip link set br0 up"))
	l.editConfig(`interface = "eth0"`, "interface = 'br0'\nbackend = 'bpf'\nxdp = true")
	refused("br0: its driver does not support XDP")
	refused("without CAP_BPF", "setpriv", "--bounding-set=-bpf,-sys_admin")
	l.editConfig("'bpf'", "'nftables'")
	refused(`share.xdp = true: only with backend "bpf"`)
	l.editConfig("'nftables'", "'bpf'\nmode = 'forward'")
	refused(`share.xdp = true: mode "forward" forwards`)
}

// saru notices when its program or its table is removed, warns, and serves again.
func TestRemovedBPFProgramIsRestored(t *testing.T) {
	need.BPF(t)
	need.Kernel(t, need.Cluster)
	for _, setup := range []string{setupFlood, setupForward, setupNAT} {
		t.Run(setup, func(t *testing.T) {
			s := newSite(t, setup)
			s.editConfig("[share]", "[share]\nbackend = 'bpf'")
			s.start()
			s.awaitWarningAfter("replaced the BPF program", func() { s.must(inNamespace(s.victim.ns, detachProgram)) })
			s.awaitServed("the program's removal", 2)
			s.awaitWarningAfter("nftables table", func() { s.must(s.victim.sh("nft flush ruleset")) })
			s.awaitScriptSuccess("nft list chain inet saru mute_ip")
			s.awaitServed("a flush", 2)
		})
	}
}

// Another tool's program takes the first place, and its verdict skips saru's. The other
// director serves all clients meanwhile, and status names the cause.
func TestShareMovesWhenForeignTCProgramBypassesFilter(t *testing.T) {
	need.Long(t)
	need.Kernel(t, need.CountedClock)
	need.Linux(t, 6, 6) // That version brought TCX.
	s := newGraySite(t, graySiteOptions{shareKeys: "backend = 'bpf'"})
	accept, err := ebpf.NewProgram(&ebpf.ProgramSpec{Type: ebpf.SchedCLS, Instructions: asm.Instructions{asm.Mov.Imm(asm.R0, 0), asm.Return()}})
	s.must(err)
	defer accept.Close()
	var first link.Link
	attach := func() error {
		eth0, err := net.InterfaceByName("eth0")
		if err == nil {
			first, err = link.AttachTCX(link.TCXOptions{Program: accept, Interface: eth0.Index, Attach: ebpf.AttachTCXIngress, Anchor: link.Head()})
		}
		return err
	}
	bad, _ := s.startAndAwaitProbes()
	s.checkRecovery(grayFault{
		inject: func(*graySite, *node) {
			s.must(inNamespace(bad.ns, attach))
		},
		repair:     func(*graySite, *node) { s.must(first.Close()) },
		wantStatus: "another tool's tc program runs before saru's",
	}, bad)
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
	l := newLab(t, 3, "")
	l.editConfig("[share]", "[share]\nbackend = \"nfqueue\"")
	l.start()
	stop := l.startTraffic()
	defer stop()
	d1, d2, d3 := l.nodes[0], l.nodes[1], l.nodes[2]
	mark := time.Now()
	time.Sleep(time.Second)
	l.logTraffic("steady", mark)
	if s := l.ledger.Between(mark, time.Now().Add(-50*time.Millisecond)); s.Lost > s.Sent/20 || len(s.By) != 3 {
		t.Errorf("steady state loses %d of %d datagrams, accepted by %v", s.Lost, s.Sent, s.By)
	}

	l.checkFailover("SIGSTOP", func() { d3.signal(syscall.SIGSTOP) }, "SIGCONT", func() { d3.signal(syscall.SIGCONT) })
	l.checkFailover("SIGKILL", d2.kill, "restart", d2.start)
	st, err := d1.status()
	if f := st.Filter; err != nil || f.Backend != "nfqueue" || f.AcceptedPackets == 0 || f.DroppedPackets == 0 || !f.IsIntact {
		t.Errorf("status: %+v, %v", f, err)
	}
	l.checkPlannedMove("SIGTERM of the master", func() { l.stopCleanly(d1) }, "start", d1.start)
	stop()
	l.checkNoDuplicates()
}
