package fitness

import (
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"saru/internal/saru/api"
	"saru/internal/saru/verdict"
	"saru/test/lib/need"
	"saru/test/lib/sarulab"
)

// This file follows the rules of docs/failover.md.

const (
	activeKeys   = "mode = 'forward'\n"
	webAndDNSKey = "services = ['" + sarulab.VIP4 + ":80', '" + sarulab.VIP4 + ":53/udp']\n"
	twoPortsKey  = "services = ['" + sarulab.VIP4 + ":80', '" + sarulab.VIP4 + ":81']\n"
)

// A pair is two directors, of which d1 is the owner in mode single, and a client.
type pair struct {
	*preferredOwner
	d1, d2 *sarulab.Node
}

func newPair(t *testing.T, keys, sections string) *pair {
	need.Native(t)
	t.Parallel()
	l := &preferredOwner{Lab: sarulab.New(t, 2, sections)}
	l.EditConfig(sarulab.Pace.Lease.String(), (3 * sarulab.Pace.Lease).String())
	l.EditConfig("[share]", "[share]\n"+keys)
	l.client = l.NewNS()
	l.Plug(l.client, "br0", "host", "10.9.0.9")
	return &pair{l, l.Nodes[0], l.Nodes[1]}
}

func (p *pair) start() {
	p.Helper()
	p.d1.Start()
	p.d1.Await(sarulab.HasState("ready"))
	p.d2.Start()
	p.d1.Await(sarulab.IsHealthy, sarulab.AnswersClients)
	p.d2.Await(sarulab.IsHealthy)
}

func (p *pair) listenUDP(n *sarulab.Node) (c net.PacketConn) {
	p.Must(sarulab.InNamespace(n.NS, func() (err error) {
		c, err = net.ListenPacket("udp4", ":53")
		return err
	}))
	p.Cleanup(func() { c.Close() })
	return c
}

// checkNobodyGivesWay fails the test if a director is not ready within that time.
func (p *pair) checkNobodyGivesWay(d time.Duration) {
	p.Helper()
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
		for _, n := range p.Nodes {
			st, err := n.Status()
			p.Must(err)
			if st.State != "ready" {
				p.Fatalf("%s is %s: %s", n.Name, st.State, st.StateReason)
			}
		}
	}
}

func forSingleAndActive(t *testing.T, test func(t *testing.T, keys string)) {
	t.Parallel()
	t.Run("single", func(t *testing.T) { test(t, sarulab.SingleOwnerKeys) })
	t.Run("forward", func(t *testing.T) { test(t, activeKeys) })
}

func TestEachMissingListenerMovesClientsUnlessAllLackIt(t *testing.T) {
	forSingleAndActive(t, func(t *testing.T, keys string) {
		p := newPair(t, keys+webAndDNSKey, harmlessRoleScript)
		web := p.StartNameServers("tcp4", ":80")
		defer web.Close()
		dns := p.listenUDP(p.d1)
		p.listenUDP(p.d2)
		p.start()
		// The scripts of the start must be over, or they might have stopped the server.
		p.checkNobodyGivesWay(6 * time.Second)

		web.Stop(0)
		web.Stop(1)
		p.checkNobodyGivesWay(8 * time.Second)
		p.d2.AwaitHealth(verdict.NotServed, sarulab.HasProblem("server_not_listening", "d1", "d2"))

		dns.Close()
		p.AwaitBuckets("d2 has all", sarulab.ServedWithout(p.d1))
		p.d2.AwaitExit("health", 2, sarulab.VIP4+":53/udp")
		p.listenUDP(p.d1)
		for i, n := range p.Nodes {
			web.Start(p.Lab, n, i, "tcp4", ":80")
		}
		p.d1.AwaitStatus("d1 serves again", func(st *api.Status) bool { return st.Share.OpenBuckets > 0 && sarulab.IsHealthy(st) })
	})
}

func TestTrackerGetsItsFallBeforeListenerCounts(t *testing.T) {
	for name, c := range map[string]struct{ keys, check string }{
		"single, connect":  {sarulab.SingleOwnerKeys, "connect = '127.0.0.1:80'"},
		"forward, command": {activeKeys, `command = "sh -c 'ss -Hltn sport = :80 | grep -q .'"`},
	} {
		t.Run(name, func(t *testing.T) {
			p := newPair(t, c.keys+"probe_ports = [80]\n", "[[track]]\ninterval = '500ms'\nfall = 22\n"+c.check)
			web := p.StartNameServers("tcp4", ":80")
			defer web.Close()
			p.start()
			p.KeepCalling(p.client, "", sarulab.VIP4, 80)
			web.Stop(0)
			p.checkNobodyGivesWay(8 * time.Second)
			web.Start(p.Lab, p.d1, 0, "tcp4", ":80")
			p.checkNobodyGivesWay(4 * time.Second)
		})
	}
}

func TestFirewallThatBlocksOneServiceMovesActiveDirectorsClients(t *testing.T) {
	p := newPair(t, activeKeys+twoPortsKey, "")
	defer p.StartNameServers("tcp4", ":80").Close()
	defer p.StartNameServers("tcp4", ":81").Close()
	p.start()
	p.KeepCalling(p.client, "", sarulab.VIP4, 80)
	p.d1.BlockVIP("tcp dport 81")
	p.AwaitBuckets("d2 has all", sarulab.ServedWithout(p.d1))
	p.d2.AwaitExit("health", 1, "clients of "+sarulab.VIP4+":81 get nothing")
	unblockVIP(p.d1)
	p.AwaitBuckets("both serve", p.IsEvenlyShared)
}

func TestShareGoesBackAndStaysIfStandbyFailsAlike(t *testing.T) {
	p := newPair(t, sarulab.SingleOwnerKeys+"probe_ports = [80]\n", "")
	defer p.StartNameServers("tcp4", ":80").Close()
	p.start()
	p.KeepCalling(p.client, "", sarulab.VIP4, 80)
	p.d1.Await(hasAnsweredClients)
	for _, n := range p.Nodes {
		n.BlockVIP("")
	}
	p.d1.Await(sarulab.IsServedBy("d2"))
	p.d1.Await(sarulab.IsServedBy("d1"))
	p.checkShareStaysAt(p.d1, sarulab.ProbeVerdictTime)
	p.d1.AwaitLevel(verdict.NotServed)
	for _, n := range p.Nodes {
		unblockVIP(n)
	}
	p.d1.Await(sarulab.IsHealthy, sarulab.IsServedBy("d1"))
	for _, n := range p.Nodes {
		log, err := os.ReadFile(n.Conf + ".log")
		p.Must(err)
		if got := strings.Count(string(log), "gives its share"); got != 1 {
			t.Errorf("%s gave its share away %d times", n.Name, got)
		}
	}
}

func TestDirectorKeepsShareWhenItsServerReturnsLast(t *testing.T) {
	p := newPair(t, activeKeys+"services = ['"+sarulab.VIP4+":80']\n", "")
	web := p.StartNameServers("tcp4", ":80")
	defer web.Close()
	p.start()
	p.checkNobodyGivesWay(5 * time.Second)
	web.Stop(0)
	web.Stop(1)
	p.checkNobodyGivesWay(6 * time.Second)
	web.Start(p.Lab, p.d2, 1, "tcp4", ":80")
	p.AwaitBuckets("d2 has all", sarulab.ServedWithout(p.d1))
	time.Sleep(time.Second)
	web.Start(p.Lab, p.d1, 0, "tcp4", ":80")
	time.Sleep(2 * time.Second)
	p.checkNobodyGivesWay(6 * time.Second)
}

func TestServerThatKeepsCrashingGetsOneFailback(t *testing.T) {
	p := newPair(t, sarulab.SingleOwnerKeys+"probe_ports = [80]\n", "")
	web := p.StartNameServers("tcp4", ":80")
	defer web.Close()
	p.start()
	for range 2 {
		p.awaitServedBy(p.d1)
		web.Stop(0)
		p.awaitServedBy(p.d2)
		web.Start(p.Lab, p.d1, 0, "tcp4", ":80")
	}
	p.d2.Await(sarulab.HasStandby("d1"))
	p.checkShareStaysAt(p.d2, 3*time.Second)
}
