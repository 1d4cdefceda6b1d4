package main

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"saru/internal/daemon/cli"
	"saru/internal/daemon/control"
	"saru/internal/saru/api"
	"saru/test/cluster"
	"saru/test/datagrams"
	kernel "saru/test/lab"
	"saru/test/need"
	"saru/test/testnet"
)

// emulated is true in a guest, where measured times mean little.
var emulated = need.InGuest()

// pace holds the times and rates that the machine can keep up with. A guest with a real clock
// stalls for seconds while its host is busy, and a status query costs it as much as a hundred
// datagrams.
var pace = func() (p struct {
	lease time.Duration
	// rate is how many datagrams a client sends in a second.
	rate int
	// pollInterval is the time between two status queries.
	pollInterval time.Duration
	// timeout bounds the wait for something that must happen.
	timeout time.Duration
	// setSize is the number of elements of a large nftables set.
	setSize int
},
) {
	p.lease = 300 * time.Millisecond
	p.rate = 1500
	p.pollInterval = 50 * time.Millisecond
	p.timeout = time.Minute
	p.setSize = 200_000
	if emulated {
		p.rate = 100
		p.pollInterval = 100 * time.Millisecond
		p.timeout = 2 * time.Minute
		p.setSize = 20_000
	}
	if emulated && !need.HasCountedClock() {
		p.lease = 6 * time.Second
		p.pollInterval = time.Second
	}
	return p
}()

// A lab is a switch and some directors, each in a network namespace of its own.
type lab struct {
	*testing.T
	dir string
	// switchNS is the namespace of the switch.
	switchNS netns.NsHandle
	nodes    []*node
	// ledger records which director accepted each of the clients' datagrams.
	ledger *datagrams.Ledger
}

// A node is one director of a lab. cmd is nil while its daemon does not run.
type node struct {
	*lab
	name string
	addr string
	ns   netns.NsHandle
	conf string
	cmd  *exec.Cmd
	log  *os.File
	done chan error

	// backend is the backend under test; see useTestedBackend.
	backend kernel.Backend
	// runsRelease is true if the last start was that of a released saru.
	runsRelease bool

	// paused is true while SIGSTOP holds the daemon, which then answers no query.
	paused bool
	// wasPaused is true if SIGSTOP has held the daemon since its start, which explains late
	// ticks.
	wasPaused bool
}

// inNamespace runs a function in a namespace.
var inNamespace = testnet.Within

func (l *lab) must(err error) {
	l.Helper()
	if err != nil {
		l.Fatal(err)
	}
}

func (l *lab) newNS() netns.NsHandle {
	ns := testnet.NewNamespace(l.T)
	testnet.LinkUp(l.T, testnet.Handle(l.T, ns), "lo")
	return ns
}

// plug connects ns to a bridge of the switch by a veth pair, whose ends are eth0 and port.
func (l *lab) plug(ns netns.NsHandle, bridge, port, addr string) {
	testnet.AddPort(l.T, testnet.Handle(l.T, l.switchNS), bridge, port, ns, "eth0")
	testnet.LinkUp(l.T, testnet.Handle(l.T, ns), "eth0", addr+"/24")
}

// addBridge adds a bridge to the switch.
func (l *lab) addBridge(name string) { testnet.AddBridge(l.T, testnet.Handle(l.T, l.switchNS), name) }

// newLab builds a lab whose directors have not started yet. extra is appended to their
// configurations, which end in [control].
func newLab(t *testing.T, directors int, extra string) *lab {
	t.Helper()
	need.Root(t)
	need.RealTime(t, "real daemons with leases")
	need.NetworkNamespaces(t)
	need.NFTables(t)
	l := &lab{T: t, dir: t.TempDir(), ledger: &datagrams.Ledger{Flows: clientPorts}}
	l.switchNS = l.newNS()
	l.addBridge("br0")
	for i := range directors {
		n := &node{lab: l, name: fmt.Sprintf("d%d", i+1), addr: fmt.Sprintf("10.9.0.%d", i+2), ns: l.newNS()}
		l.plug(n.ns, "br0", n.name, n.addr)
		l.nodes = append(l.nodes, n)
		t.Cleanup(n.cleanUp)
	}
	// Further directors find the cluster through the first three.
	l.writeFiles(lanFlags, l.nodes[:min(directors, 3)], func(_ *node, text string) string {
		return cluster.SetKeys(text, fmt.Sprintf("timing.lease = %q", pace.lease), `control.syncd = "/nonexistent"`) + extra + "\n"
	})
	return l
}

func (n *node) start() {
	n.Helper()
	n.startWith(nil)
}

// startWith starts the daemon with additional environment variables. If wrapper is given, it
// is a command that runs the daemon's command line, which is appended to it.
func (n *node) startWith(env []string, wrapper ...string) {
	n.Helper()
	n.runsRelease = slices.ContainsFunc(wrapper, func(word string) bool { return strings.Contains(word, "/.cache/released/") })
	n.backend = n.useTestedBackend()
	exe, err := os.Executable()
	n.must(err)
	n.log, err = os.OpenFile(n.conf+".log", os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	n.must(err)
	argv := append(wrapper, exe, "--config", n.conf, "--log_facility", "-")
	n.cmd = exec.Command(argv[0], argv[1:]...)
	n.cmd.Env = append(append(os.Environ(), runMainEnv+"=1"), env...)
	n.cmd.Stderr, n.cmd.Stdout = n.log, n.log
	n.must(inNamespace(n.ns, n.cmd.Start))
	n.done, n.paused, n.wasPaused = make(chan error, 1), false, false
	go func(cmd *exec.Cmd, done chan error) { done <- cmd.Wait() }(n.cmd, n.done)
}

// wait waits for the daemon's end and returns its exit status.
func (n *node) wait() int {
	n.Helper()
	select {
	case <-n.done:
		n.log.Close()
		code := n.cmd.ProcessState.ExitCode()
		n.cmd = nil
		return code
	case <-time.After(pace.timeout / 2):
		n.Fatalf("%s did not end", n.name)
		return -1
	}
}

func (n *node) cleanUp() {
	if n.cmd != nil {
		n.cmd.Process.Signal(syscall.SIGCONT)
		n.cmd.Process.Kill()
		n.wait()
	}
	if n.Failed() {
		b, _ := os.ReadFile(n.conf + ".log")
		n.Logf("log of %s:\n%s", n.name, b)
	}
}

// saru runs a subcommand beside the daemon. It joins the lines that the command has wrapped.
func (n *node) saru(args ...string) (string, error) {
	exe, err := os.Executable()
	n.must(err)
	cmd := exec.Command(exe, append(args, "--config", n.conf)...)
	cmd.Env = append(os.Environ(), runMainEnv+"=1")
	var out bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &out
	err = inNamespace(n.ns, cmd.Run)
	if slices.Contains([]string{"status", "check", "init"}, args[0]) && !slices.Contains(args, "--json") {
		return wrappedLinePattern.ReplaceAllString(out.String(), " "), err
	}
	return out.String(), err
}

// wrappedLinePattern matches where the status breaks a field that is too long for a line.
var wrappedLinePattern = regexp.MustCompile(`\n {9,}`)

// status queries the daemon's socket, as 'saru status --json' does. A process for each query
// would take processor time from the daemons.
func (n *node) status() (*api.Status, error) {
	ctx, cancel := context.WithTimeout(n.Context(), cli.RequestTimeout)
	defer cancel()
	var st api.Status
	return &st, control.NewClient(n.dir+"/"+n.name+".sock").Get(ctx, "/status", &st)
}

// checkKernelIsClean checks that saru has left no table and no virtual address on n.
func (l *lab) checkKernelIsClean(n *node) {
	l.Helper()
	l.must(inNamespace(n.ns, func() error {
		out, err := exec.Command("nft", "list", "tables").CombinedOutput()
		if err != nil || strings.Contains(string(out), "saru") {
			l.Errorf("tables left: %s %v", out, err)
		}
		lo, err := netlink.LinkByName("lo")
		if err != nil {
			return err
		}
		addrs, err := netlink.AddrList(lo, unix.AF_INET)
		for _, a := range addrs {
			if a.IP.String() == "10.9.0.100" {
				l.Errorf("%v left on lo", a)
			}
		}
		return err
	}))
}

// setLink takes a director's port of the switch down or up.
func (n *node) setLink(up bool) {
	n.must(inNamespace(n.switchNS, func() error {
		port, err := netlink.LinkByName(n.name)
		if err != nil {
			return err
		}
		if up {
			return netlink.LinkSetUp(port)
		}
		return netlink.LinkSetDown(port)
	}))
}

// start starts all directors and waits until they share.
func (l *lab) start() {
	l.Helper()
	for _, n := range l.nodes {
		n.start()
	}
	l.awaitBuckets("all share", l.sharedBy(len(l.nodes)))
}

// editConfig replaces the first occurrence of old in every director's configuration.
func (l *lab) editConfig(old, text string) {
	l.Helper()
	for _, n := range l.nodes {
		b, err := os.ReadFile(n.conf)
		l.must(err)
		conf := withoutTestedBackend(b)
		if !strings.Contains(conf, old) {
			l.Fatalf("%q is not in the configuration", old)
		}
		l.must(os.WriteFile(n.conf, []byte(strings.Replace(conf, old, text, 1)), 0o600))
		if n.cmd != nil {
			// A reload must find the backend that the daemon started with.
			n.useTestedBackend()
		}
	}
}

// run runs a command in a namespace.
func (l *lab) run(ns netns.NsHandle, command string) string {
	l.Helper()
	var out []byte
	l.must(inNamespace(ns, func() (err error) {
		args := strings.Fields(command)
		if out, err = exec.Command(args[0], args[1:]...).CombinedOutput(); err != nil {
			return fmt.Errorf("%s: %w: %s", command, err, out)
		}
		return nil
	}))
	return string(out)
}

// editOwnConfig changes the configuration of this node alone.
func (n *node) editOwnConfig(old, text string) {
	n.Helper()
	(&lab{T: n.T, nodes: []*node{n}}).editConfig(old, text)
}

// exec runs a command in the director's namespace.
func (n *node) exec(args ...string) {
	n.Helper()
	n.must(inNamespace(n.ns, func() error {
		out, err := exec.Command(args[0], args[1:]...).CombinedOutput()
		if err != nil {
			return fmt.Errorf("%v: %w: %.500s", args, err, out)
		}
		return nil
	}))
}

// sh runs a script on the director. It stops at the first command that fails.
func (n *node) sh(script string) error {
	return inNamespace(n.ns, func() error {
		if out, err := exec.Command("sh", "-ec", script).CombinedOutput(); err != nil {
			return fmt.Errorf("%s: %w: %s", script, err, out)
		}
		return nil
	})
}

// goUntilCleanup runs f in a goroutine. At the end of the test it calls stop, and waits for f.
func (l *lab) goUntilCleanup(stop, f func()) {
	done := make(chan struct{})
	l.Cleanup(func() { stop(); <-done })
	go func() { defer close(done); f() }()
}

// signal sends a signal to the daemon.
func (n *node) signal(s syscall.Signal) {
	n.Helper()
	// The signal may cause a reload.
	n.useTestedBackend()
	n.paused = s == syscall.SIGSTOP
	n.wasPaused = n.wasPaused || n.paused
	n.must(n.cmd.Process.Signal(s))
}

// command runs a subcommand of saru. Its error includes the output.
func (n *node) command(args ...string) error {
	if out, err := n.saru(args...); err != nil {
		return fmt.Errorf("%v: %w: %s", args, err, out)
	}
	return nil
}

// kill ends a director's daemon at once.
func (n *node) kill() {
	n.Helper()
	n.signal(syscall.SIGKILL)
	n.wait()
}

// stopCleanly stops a director's daemon by SIGTERM, and checks that it leaves nothing behind.
func (l *lab) stopCleanly(n *node) {
	l.Helper()
	n.signal(syscall.SIGTERM)
	if code := n.wait(); code != 0 {
		l.Errorf("exit status %d after SIGTERM", code)
	}
	l.checkKernelIsClean(n)
}

// drain runs 'saru drain', and checks that the director has no bucket left when the command
// returns.
func (l *lab) drain(n *node) {
	l.Helper()
	if err := n.command("drain"); err != nil {
		l.Error(err)
	}
	if st, err := n.status(); err != nil || st.Share.OpenBuckets != 0 {
		l.Errorf("drain returned while %d buckets were open here (%v)", st.Share.OpenBuckets, err)
	}
}

// plugInside connects ns with the bridge of the real servers, as device.
func (l *lab) plugInside(ns netns.NsHandle, device, port, addr string) {
	l.Helper()
	testnet.AddPort(l.T, testnet.Handle(l.T, l.switchNS), "br1", port, ns, device)
	l.run(ns, "ip addr add "+addr+"/24 dev "+device)
	l.run(ns, "ip link set "+device+" up")
}

func (n *node) macOf(device string) string {
	return strings.Fields(n.lab.run(n.ns, "ip -br link show dev "+device))[2]
}

func (l *lab) startEach() {
	for _, n := range l.nodes {
		n.start()
	}
}
