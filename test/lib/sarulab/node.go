package sarulab

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/vishvananda/netns"

	"saru/internal/daemon/cli"
	"saru/internal/daemon/control"
	"saru/internal/saru/api"
	"saru/test/lib/cluster"
	kernel "saru/test/lib/lab"
	"saru/test/lib/netlab"
	"saru/test/lib/released"
	"saru/test/lib/testnet"
)

// A Node is one director of a lab. Cmd is nil while its daemon does not run.
type Node struct {
	*Lab
	Name string
	Addr string
	NS   netns.NsHandle
	Conf string
	Cmd  *exec.Cmd
	// daemon is the process of the last start.
	daemon *netlab.Process

	// Backend is the backend under test; see useTestedBackend.
	Backend kernel.Backend

	// paused is true while SIGSTOP holds the daemon, which then answers no query.
	paused bool
	// HasOwnDefaults leaves the mode and the failback to saru; see nameLabDefaults.
	HasOwnDefaults bool
	// wasPaused is true if SIGSTOP has held the daemon since its start, which explains late
	// ticks.
	wasPaused bool
}

// Start starts the daemon, and does not wait for it.
func (n *Node) Start() {
	n.Helper()
	n.StartWith(nil)
}

// StartWith starts the daemon with additional environment variables. If wrapper is given, it
// is a command that runs the daemon's command line, which is appended to it.
func (n *Node) StartWith(env []string, wrapper ...string) {
	n.Helper()
	n.Backend = n.useTestedBackend()
	argv := append(wrapper, Program(n.T), "--config", n.Conf, "--log_facility", "-")
	cmd := exec.Command(argv[0], argv[1:]...)
	cmd.Env = append(append(os.Environ(), RunMainEnv+"=1", "STATE_DIRECTORY="+n.StateDir()), env...)
	daemon, err := netlab.Start(netlab.Bare(n.NS), n.Name, n.Conf+".log", cmd)
	n.Must(err)
	n.Cmd, n.daemon = cmd, daemon
	n.paused, n.wasPaused = false, false
}

// StateDir returns the folder that stands for the node's /var/lib/saru.
func (n *Node) StateDir() string { return n.Dir + "/" + n.Name + ".lib" }

// Wait waits for the daemon's end and returns its exit status.
func (n *Node) Wait() int {
	n.Helper()
	select {
	case <-n.daemon.Done():
		n.Cmd = nil
		return n.daemon.ExitCode()
	case <-time.After(Pace.Timeout / 2):
		n.Fatalf("%s did not end", n.Name)
		return -1
	}
}

func (n *Node) cleanUp() {
	if n.Cmd != nil {
		n.Must(n.daemon.Kill())
		n.Cmd = nil
	}
	if n.Failed() {
		b, _ := os.ReadFile(n.Conf + ".log")
		n.Logf("log of %s:\n%s", n.Name, b)
	}
}

// Saru runs a subcommand beside the daemon. It joins the lines that the command has wrapped.
func (n *Node) Saru(args ...string) (string, error) {
	if args[0] == "check" || args[0] == "reload" {
		n.nameLabDefaults()
	}
	cmd := exec.Command(Program(n.T), append(args, "--config", n.Conf)...)
	cmd.Env = append(os.Environ(), RunMainEnv+"=1")
	out, err := netlab.Output(netlab.Bare(n.NS), cmd)
	if slices.Contains([]string{"status", "check", "init"}, args[0]) && !slices.Contains(args, "--json") {
		return WrappedLinePattern.ReplaceAllString(out, " "), err
	}
	return out, err
}

// WrappedLinePattern matches where the status breaks a field that is too long for a line.
var WrappedLinePattern = regexp.MustCompile(`\n {9,}`)

// Status queries the daemon's socket, as 'saru status --json' does. A process for each query
// would take processor time from the daemons.
func (n *Node) Status() (*api.Status, error) {
	ctx, cancel := context.WithTimeout(n.Context(), cli.RequestTimeout)
	defer cancel()
	var st api.Status
	return &st, control.NewClient(n.Dir+"/"+n.Name+".sock").Get(ctx, "/status", &st)
}

// SetLink takes a director's port of the switch down or up.
func (n *Node) SetLink(up bool) {
	n.Must(InNamespace(n.SwitchNS, func() error { return netlab.Here.SetState(n.Name, up) }))
}

// EditOwnConfig changes the configuration of this node alone.
func (n *Node) EditOwnConfig(old, text string) {
	n.Helper()
	(&Lab{T: n.T, Nodes: []*Node{n}}).EditConfig(old, text)
}

// SetKeys applies the edits of cluster.SetKeys to the configuration of this node alone.
func (n *Node) SetKeys(edits ...string) {
	n.Helper()
	conf, err := os.ReadFile(n.Conf)
	n.Must(err)
	n.Must(os.WriteFile(n.Conf, []byte(cluster.SetKeys(string(conf), edits...)), 0o600))
}

// Exec runs a command in the director's namespace.
func (n *Node) Exec(args ...string) {
	n.Helper()
	testnet.Run(n.T, n.NS, args...)
}

// Sh runs a script on the director. It stops at the first command that fails.
func (n *Node) Sh(script string) error {
	_, err := netlab.Run(netlab.Bare(n.NS), exec.Command("sh", "-ec", script))
	return err
}

// Signal sends a signal to the daemon.
func (n *Node) Signal(s syscall.Signal) {
	n.Helper()
	// The signal may cause a reload.
	n.useTestedBackend()
	n.paused = s == syscall.SIGSTOP
	n.wasPaused = n.wasPaused || n.paused
	n.Must(n.daemon.Signal(s))
}

// Command runs a subcommand of saru. Its error includes the output.
func (n *Node) Command(args ...string) error {
	if out, err := n.Saru(args...); err != nil {
		return fmt.Errorf("%v: %w: %s", args, err, out)
	}
	return nil
}

// Kill ends a director's daemon at once.
func (n *Node) Kill() {
	n.Helper()
	n.Signal(syscall.SIGKILL)
	n.Wait()
}

func (n *Node) MACOf(device string) string {
	return strings.Fields(n.Lab.RunIn(n.NS, "ip -br link show dev "+device))[2]
}

// StartRelease starts the saru of a release instead of today's.
func (n *Node) StartRelease(r released.Release) {
	n.Helper()
	n.StartProgram(released.Binaries(n.T, r).Saru)
}

// StartProgram starts another program with the daemon's arguments.
func (n *Node) StartProgram(path string) {
	n.Helper()
	n.StartWith(nil, "sh", "-c", `shift; exec "$0" "$@"`, path)
}

func (n *Node) Explain(args ...string) (*api.FlowExplanation, error) {
	out, err := n.Saru(append([]string{"explain", "--json"}, args...)...)
	if err != nil {
		return nil, fmt.Errorf("%w: %s", err, out)
	}
	var e api.FlowExplanation
	return &e, json.Unmarshal([]byte(out), &e)
}
