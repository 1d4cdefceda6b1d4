package main

import (
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/cilium/ebpf/link"

	kernel "saru/test/lab"

	"saru/test/need"
)

// testedBackend is what SARU_TEST_BACKEND adds to each share that names no
// backend. It runs all tests of this package with another default.
var testedBackend = markedKeys(kernel.TestedBackend())

func markedKeys(b kernel.Backend) string {
	return strings.ReplaceAll(b.Keys(), "\n", " # under test\n")
}

var shareSection = regexp.MustCompile(`(?m)^\[+share\]+\n(?:[^\[\n].*\n|\n)*`)

var (
	underTest = regexp.MustCompile(`(?m)^.* # under test\n`)
	notFlood  = regexp.MustCompile(`mode *= *.(forward|auto|single)`)
)

func withoutTestedBackend(conf []byte) string { return string(underTest.ReplaceAll(conf, nil)) }

// useTestedBackend puts testedBackend into the configuration, if there is one. It returns
// the backend that status must then name, or "" if it left the choice to the test.
func (n *node) useTestedBackend() kernel.Backend {
	if testedBackend == "" {
		return ""
	}
	conf, err := os.ReadFile(n.conf)
	if err != nil {
		return ""
	}
	b := kernel.TestedBackend()
	if notFlood.Match(conf) || len(shareSection.FindAll(conf, 2)) > 1 { // XDP is for one share of mode flood
		b = b.WithoutXDP()
	}
	lines := markedKeys(b)
	n.must(os.WriteFile(n.conf, []byte(shareSection.ReplaceAllStringFunc(withoutTestedBackend(conf), func(section string) string {
		if strings.Contains(section, "backend") {
			b = ""
			return section
		}
		return strings.Replace(section, "\n", "\n"+lines, 1)
	})), 0o600))
	return b
}

// editOwn changes the configuration of this node alone.
func (n *node) editOwn(old, text string) {
	n.Helper()
	(&lab{T: n.T, nodes: []*node{n}}).edit(old, text)
}

// Directors with nftables, tc and XDP share. None accepts a datagram that another accepts,
// also when one is stopped, or is killed and comes back with another backend.
func TestBPF(t *testing.T) {
	need.BPF(t)
	need.Kernel(t, need.Cluster)
	l := newLab(t, 3, "")
	rules, tc, xdp := l.nodes[0], l.nodes[1], l.nodes[2]
	rules.editOwn("[share]", "[share]\nbackend = 'nftables'")
	tc.editOwn("[share]", "[share]\nbackend = 'bpf'")
	xdp.editOwn("[share]", "[share]\nbackend = 'bpf'\nxdp = true")
	l.start()
	stop := l.traffic()
	defer stop()
	serves := func(n *node, backend string) {
		l.eventually(n.name+" serves by "+backend, func() string {
			st, err := n.status()
			if f := st.Filter; err != nil || f.Backend != backend || f.XDP != (n == xdp) || f.Accepted == 0 || f.Dropped == 0 || !f.Intact {
				return fmt.Sprintf("%+v, %v", f, err)
			}
			return ""
		})
	}
	serves(tc, "bpf")
	serves(xdp, "bpf")
	l.survives("SIGSTOP", func() { xdp.signal(syscall.SIGSTOP) }, "SIGCONT", func() { xdp.signal(syscall.SIGCONT) })
	tc.editOwn("'bpf'", "'nftables'")
	l.survives("SIGKILL", tc.kill, "start with nftables", tc.start)
	serves(tc, "nftables")
	rules.editOwn("'nftables'", "'bpf'")
	l.survives("SIGKILL", rules.kill, "start with bpf", rules.start)
	serves(rules, "bpf")
	stop()
	l.neverTwice()
}

// Where the backend cannot work, saru prints one line with the cure and exits with status 2.
func TestBPFRefusals(t *testing.T) {
	need.BPF(t)
	l := newLab(t, 1, "")
	d := l.nodes[0]
	refused := func(says string, by ...string) {
		t.Helper()
		l.must(os.WriteFile(d.conf+".log", nil, 0o600))
		d.startWith(nil, by...)
		status := d.wait()
		out, err := os.ReadFile(d.conf + ".log")
		l.must(err)
		if status != 2 || !strings.Contains(string(out), says) || strings.Count(string(out), "\n") != 1 {
			t.Errorf("status %d, %q; want 2 and one line with %q", status, out, says)
		}
		l.clean(d)
	}
	l.must(d.sh("ip link add br0 type bridge; ip link set br0 up"))
	l.edit(`interface = "eth0"`, "interface = 'br0'\nbackend = 'bpf'\nxdp = true")
	refused("br0: its driver does not support XDP")
	refused("without CAP_PERFMON", "setpriv", "--bounding-set=-perfmon,-sys_admin")
	l.edit("'bpf'", "'nftables'")
	refused(`share.xdp = true: only with backend "bpf"`)
	l.edit("'nftables'", "'bpf'\nmode = 'forward'")
	refused(`share.xdp = true: mode "forward" forwards`)
}

// saru notices when its program or its table is removed, warns, and serves again.
func TestBPFIsRestored(t *testing.T) {
	need.BPF(t)
	need.Kernel(t, need.Cluster)
	for _, setup := range []string{flooding, forwarding, natting} {
		t.Run(setup, func(t *testing.T) {
			s := newSite(t, setup)
			s.edit("[share]", "[share]\nbackend = 'bpf'")
			s.start()
			s.reports("replaced the BPF program", func() { s.must(in(s.victim.ns, detachProgram)) })
			s.served("the program's removal", 2)
			s.reports("nftables table", func() { s.must(s.victim.sh("nft flush ruleset")) })
			s.holds("nft list chain inet saru mute_ip")
			s.served("a flush", 2)
		})
	}
}

// Another tool's program takes the first place, and its verdict skips saru's. The other
// director serves all clients meanwhile, and status names the cause.
func TestBPFBehindAnotherProgram(t *testing.T) {
	need.BPF(t)
	if testing.Short() {
		t.Skip("not in short runs")
	}
	s := newGraySite(t, grayPlan{share: "backend = 'bpf'"})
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
	bad, _ := s.begin()
	s.survives(grayFault{
		breaks: func(*graySite, *node) {
			err := in(bad.ns, attach)
			if errors.Is(err, ebpf.ErrNotSupported) {
				t.Skip(err)
			}
			s.must(err)
		},
		mends: func(*graySite, *node) { s.must(first.Close()) },
		says:  "another tool's tc program runs before saru's",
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
