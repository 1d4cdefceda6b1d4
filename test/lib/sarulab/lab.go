package sarulab

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/vishvananda/netns"

	"saru/test/lib/cluster"
	"saru/test/lib/datagrams"
	"saru/test/lib/need"
	"saru/test/lib/testnet"
)

// VIP4 and VIP6 are the virtual IPs on the LAN.
const VIP4, VIP6 = "10.9.0.100", "2001:db8:9::100"

// Emulated is true in a guest, where measured times mean little.
var Emulated = need.InGuest()

// Pace holds the times and rates that the machine can keep up with. A guest with a real clock
// stalls for seconds while its host is busy, and a status query costs it as much as a hundred
// datagrams.
var Pace = func() (p struct {
	Lease time.Duration
	// Rate is how many datagrams a client sends in a second.
	Rate int
	// PollInterval is the time between two status queries.
	PollInterval time.Duration
	// Timeout bounds the wait for something that must happen.
	Timeout time.Duration
	// SetSize is the number of elements of a large nftables set.
	SetSize int
},
) {
	p.Lease = 300 * time.Millisecond
	p.Rate = 1500
	p.PollInterval = 50 * time.Millisecond
	p.Timeout = time.Minute
	p.SetSize = 200_000
	if Emulated {
		p.Rate = 100
		p.PollInterval = 100 * time.Millisecond
		p.Timeout = 2 * time.Minute
		p.SetSize = 20_000
	}
	if Emulated && !need.HasCountedClock() {
		p.Lease = 6 * time.Second
		p.PollInterval = time.Second
	}
	return p
}()

// A Lab is a switch and some directors, each in a network namespace of its own.
type Lab struct {
	*testing.T
	Dir string
	// SwitchNS is the namespace of the switch.
	SwitchNS netns.NsHandle
	Nodes    []*Node
	// Ledger records which director accepted each of the clients' datagrams.
	Ledger *datagrams.Ledger
}

// InNamespace runs a function in a namespace.
var InNamespace = testnet.Within

// Must ends the test if err is not nil.
func (l *Lab) Must(err error) {
	l.Helper()
	if err != nil {
		l.Fatal(err)
	}
}

func (l *Lab) NewNS() netns.NsHandle {
	ns := testnet.NewNamespace(l.T)
	testnet.LinkUp(l.T, testnet.Handle(l.T, ns), "lo")
	return ns
}

// Plug connects ns to a bridge of the switch by a veth pair, whose ends are eth0 and port.
func (l *Lab) Plug(ns netns.NsHandle, bridge, port, addr string) {
	testnet.AddPort(l.T, testnet.Handle(l.T, l.SwitchNS), bridge, port, ns, "eth0")
	testnet.LinkUp(l.T, testnet.Handle(l.T, ns), "eth0", addr+"/24")
}

// AddBridge adds a bridge to the switch.
func (l *Lab) AddBridge(name string) { testnet.AddBridge(l.T, testnet.Handle(l.T, l.SwitchNS), name) }

// New builds a lab whose directors have not started yet. extra is appended to their
// configurations, which end in [control].
func New(t *testing.T, directors int, extra string) *Lab {
	t.Helper()
	need.Root(t)
	need.RealTime(t, "real daemons with leases")
	need.NetworkNamespaces(t)
	need.NFTables(t)
	// If saru must be built, that happens before the test measures any time.
	Program(t)
	l := &Lab{T: t, Dir: t.TempDir(), Ledger: &datagrams.Ledger{Flows: ClientPorts}}
	l.SwitchNS = l.NewNS()
	l.AddBridge("br0")
	for i := range directors {
		n := &Node{Lab: l, Name: fmt.Sprintf("d%d", i+1), Addr: fmt.Sprintf("10.9.0.%d", i+2), NS: l.NewNS()}
		l.Plug(n.NS, "br0", n.Name, n.Addr)
		l.Nodes = append(l.Nodes, n)
		t.Cleanup(n.cleanUp)
	}
	// Further directors find the cluster through the first three.
	l.writeFiles(lanFlags, l.Nodes[:min(directors, 3)], func(_ *Node, text string) string {
		return cluster.SetKeys(text, fmt.Sprintf("timing.lease = %q", Pace.Lease), `control.syncd = "/nonexistent"`) + extra + "\n"
	})
	return l
}

// NewFlooded is New for directors in mode flood.
func NewFlooded(t *testing.T, directors int) *Lab {
	t.Helper()
	l := New(t, directors, "")
	l.EditConfig("[share]", "[share]\n"+FloodModeKey)
	return l
}

// Start starts all directors and waits until they share.
func (l *Lab) Start() {
	l.Helper()
	l.StartEach()
	l.AwaitBuckets("all share", l.SharedBy(len(l.Nodes)))
}

// EditConfig replaces the first occurrence of old in every director's configuration.
func (l *Lab) EditConfig(old, text string) {
	l.Helper()
	for _, n := range l.Nodes {
		b, err := os.ReadFile(n.Conf)
		l.Must(err)
		conf := labDefaultLine.ReplaceAllString(withoutTestedBackend(b), "")
		if !strings.Contains(conf, old) {
			l.Fatalf("%q is not in the configuration", old)
		}
		l.Must(os.WriteFile(n.Conf, []byte(strings.Replace(conf, old, text, 1)), 0o600))
		if n.Cmd != nil {
			// A reload must find the backend that the daemon started with.
			n.useTestedBackend()
		}
	}
}

// RunIn runs a command in a namespace.
func (l *Lab) RunIn(ns netns.NsHandle, command string) string {
	l.Helper()
	return testnet.Run(l.T, ns, strings.Fields(command)...)
}

// GoUntilCleanup runs f in a goroutine. At the end of the test it calls stop, and waits for f.
func (l *Lab) GoUntilCleanup(stop, f func()) { testnet.GoUntilCleanup(l.T, stop, f) }

// StopCleanly stops a director's daemon by SIGTERM, and checks that it leaves nothing behind.
func (l *Lab) StopCleanly(n *Node) {
	l.Helper()
	n.Signal(syscall.SIGTERM)
	if code := n.Wait(); code != 0 {
		l.Errorf("exit status %d after SIGTERM", code)
	}
	l.CheckKernelIsClean(n)
}

// Drain runs 'saru drain', and checks that the director has no bucket left when the command
// returns.
func (l *Lab) Drain(n *Node) {
	l.Helper()
	if err := n.Command("drain"); err != nil {
		l.Error(err)
	}
	if st, err := n.Status(); err != nil || st.Share.OpenBuckets != 0 {
		l.Errorf("drain returned while %d buckets were open here (%v)", st.Share.OpenBuckets, err)
	}
}

// PlugInside connects ns with the bridge of the real servers, as device.
func (l *Lab) PlugInside(ns netns.NsHandle, device, port, addr string) {
	l.Helper()
	testnet.AddPort(l.T, testnet.Handle(l.T, l.SwitchNS), "br1", port, ns, device)
	l.RunIn(ns, "ip addr add "+addr+"/24 dev "+device)
	l.RunIn(ns, "ip link set "+device+" up")
}

// StartEach starts all directors. Unlike Start, it does not wait until they share.
func (l *Lab) StartEach() {
	for _, n := range l.Nodes {
		n.Start()
	}
}

// AddClusterNetwork gives the directors a network of their own for gossip and heartbeats.
func (l *Lab) AddClusterNetwork() {
	l.Helper()
	l.AddBridge("br1")
	for i, n := range l.Nodes {
		l.PlugInside(n.NS, "eth1", n.Name+"-in", fmt.Sprintf("192.168.6.%d", i+2))
		b, err := os.ReadFile(n.Conf)
		l.Must(err)
		text := regexp.MustCompile(`(?m)^(bind|join) = .*`).ReplaceAllStringFunc(string(b), strings.NewReplacer("10.9.0.", "192.168.6.").Replace)
		l.Must(os.WriteFile(n.Conf, []byte(text), 0o600))
	}
}
