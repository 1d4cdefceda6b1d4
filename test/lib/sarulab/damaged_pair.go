package sarulab

import (
	"fmt"
	"net"
	"os"
	"strings"
	"testing"

	"github.com/vishvananda/netns"

	"saru/test/lib/need"
)

// A DamagedPair is two directors and a client. Tests damage the kernel of the first director.
type DamagedPair struct {
	*Lab
	Victim   *Node
	ClientNS netns.NsHandle
	VIPs     []string
}

// The setups of a pair.
const (
	SetupFlood   = "flood"
	SetupForward = "forward"
	SetupNfqueue = "nfqueue"
	SetupNAT     = "nat"
)

// NewDamagedPair builds a pair whose directors have not started yet. Their cluster is on eth1,
// which under LVS-NAT is the inside interface, too.
func NewDamagedPair(t *testing.T, setup string) *DamagedPair {
	if setup == SetupNAT {
		need.Modules(t, "ip_vs")
	}
	// A guest has no processor time for two pairs.
	if !Emulated {
		t.Parallel()
	}
	l := New(t, 2, "")
	s := &DamagedPair{l, l.Nodes[0], l.NewNS(), []string{"10.9.0.100"}}
	l.AddClusterNetwork()
	l.Plug(s.ClientNS, "br0", "client", "10.9.0.1")
	switch setup {
	case SetupFlood, SetupForward:
		l.EditConfig("[share]", fmt.Sprintf("[share]\nmode = %q", setup))
	case SetupNfqueue:
		l.EditConfig("[share]", "[share]\nmode = \"flood\"\nbackend = \"nfqueue\"")
	case SetupNAT:
		l.EditConfig(`target = "local"`, "target = \"ipvs\"\n[share.inside]\ninterface = \"eth1\"\naddress = \"192.168.6.1\"\nnetworks = [\"192.168.6.0/24\"]")
		server := l.NewNS()
		l.Plug(server, "br1", "server", "192.168.6.21")
		l.RunIn(server, "ip route add default via 192.168.6.1")
		l.ServeHTTP(server, ":8080", "server")
		for _, n := range l.Nodes {
			l.Must(n.Sh("ipvsadm -A -t 10.9.0.100:80 -s rr; ipvsadm -a -t 10.9.0.100:80 -r 192.168.6.21:8080 -m"))
		}
		return s
	}
	l.EditConfig("[share]", "[share]\nprobe_ports = [80]")
	t.Cleanup(l.StartNameServers("tcp", ":80").Close)
	return s
}

// AwaitWarningAfter calls do, and waits until the victim logs a warning or an error with the
// text. It tests the wording, which must name what was damaged.
func (s *DamagedPair) AwaitWarningAfter(text string, do func()) {
	s.Helper()
	before, err := os.ReadFile(s.Victim.Conf + ".log")
	s.Must(err)
	do()
	s.Eventually("the log names "+text, func() string {
		log, err := os.ReadFile(s.Victim.Conf + ".log")
		s.Must(err)
		for line := range strings.Lines(string(log[len(before):])) {
			if strings.Contains(line, text) && !strings.Contains(line, "level=INFO") {
				return ""
			}
		}
		return "no such warning"
	})
}

// AwaitScriptSuccess waits until a script succeeds on the victim.
func (s *DamagedPair) AwaitScriptSuccess(script string) {
	s.Helper()
	s.Eventually("the kernel is restored", func() string {
		if err := s.Victim.Sh(script); err != nil {
			return err.Error()
		}
		return ""
	})
}

// AwaitServed waits until the given number of directors share evenly, and clients are
// answered.
func (s *DamagedPair) AwaitServed(after string, directors int) {
	s.Helper()
	s.AwaitBuckets("shared after: "+after, func(open map[string]int) bool {
		return open["d2"] == 256/directors && open["d1"] == 256-open["d2"]
	})
	s.AwaitAnswers(after)
}

// AwaitAnswers waits until a client without neighbour entries gets an answer to each of its
// connections.
func (s *DamagedPair) AwaitAnswers(after string) {
	s.Helper()
	s.Eventually("served after: "+after, func() string {
		s.RunIn(s.ClientNS, "ip neigh flush dev eth0")
		for i := range 24 {
			if err := InNamespace(s.ClientNS, func() error {
				_, err := FetchName("tcp", ":0", net.JoinHostPort(s.VIPs[i%len(s.VIPs)], "80"))
				return err
			}); err != nil {
				return err.Error()
			}
		}
		return ""
	})
}
