package modes

import (
	"cmp"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/vishvananda/netns"

	"saru/internal/saru/verdict"
	"saru/test/lib/need"
	"saru/test/lib/released"
	"saru/test/lib/sarulab"
)

// An upgradedCluster has a server on each director, and a switch that floods. Beside the lab's client
// it has one that ignores gratuitous ARP, as some routers do.
type upgradedCluster struct {
	*sarulab.KeptConnections
	router netns.NsHandle
}

func newUpgradedCluster(t *testing.T, directors int, mode, keys string) *upgradedCluster {
	t.Parallel()
	l := &upgradedCluster{KeptConnections: sarulab.NewKeptConnections(t, directors, mode, keys)}
	l.SetFlooding("on", l.Nodes...)
	l.router = l.NewNS()
	l.Plug(l.router, "br0", "router", "10.9.0.8")
	l.RunIn(l.router, "ip addr add 2001:db8:9::8/64 dev eth0 nodad")
	l.RunIn(l.router, "sysctl -w net.ipv4.conf.eth0.drop_gratuitous_arp=1 net.ipv6.conf.eth0.drop_unsolicited_na=1")
	l.ServeOnAllInGo()
	return l
}

// startRelease starts 0.6.0 on all directors. d1 becomes the master.
func (l *upgradedCluster) startRelease() {
	l.Helper()
	for i, n := range l.Nodes {
		n.StartRelease(released.V060)
		l.AwaitBuckets("the release serves", l.SharedBy(i+1))
	}
	l.AwaitHealthEverywhere(verdict.Healthy)
}

// awaitClientSendsTo waits until the lab's client has the MAC for both addresses.
func (l *upgradedCluster) awaitClientSendsTo(mac string) {
	l.Helper()
	l.Must(l.connectOnce(l.Host))
	l.AwaitNeighbourMAC(l.Host, sarulab.VIP4, mac)
	l.AwaitNeighbourMAC(l.Host, sarulab.VIP6, mac)
}

// setRouterEntries gives the router a MAC for both addresses, in a state of 'ip neigh'.
func (l *upgradedCluster) setRouterEntries(mac, state string) {
	for _, vip := range []string{sarulab.VIP4, sarulab.VIP6} {
		l.RunIn(l.router, fmt.Sprintf("ip neigh replace %s dev eth0 lladdr %s nud %s", vip, mac, state))
	}
}

// connectOnce makes a request in each address family.
func (l *upgradedCluster) connectOnce(client netns.NsHandle) error {
	return sarulab.InNamespace(client, func() error {
		for _, vip := range []string{sarulab.VIP4, sarulab.VIP6} {
			c, err := sarulab.OpenHeldConn(vip)
			if err != nil {
				return err
			}
			c.Close()
		}
		return nil
	})
}

// startShortConnections lets both clients make requests until stop is called. None may fail.
func (l *upgradedCluster) startShortConnections() (stop func()) {
	done := make(chan struct{})
	var clients sync.WaitGroup
	for name, client := range map[string]netns.NsHandle{"the client": l.Host, "the router": l.router} {
		clients.Go(func() {
			for {
				if err := l.connectOnce(client); err != nil {
					l.Errorf("at %s %s failed: %v", sarulab.FormatSeconds(time.Now()), name, err)
				}
				select {
				case <-done:
					return
				case <-time.After(30 * time.Millisecond):
				}
			}
		})
	}
	stop = sync.OnceFunc(func() {
		close(done)
		clients.Wait()
	})
	l.Cleanup(stop)
	return stop
}

// holdOnAll opens connections from both clients, and checks that every director gets some of each.
func (l *upgradedCluster) holdOnAll() {
	l.Helper()
	for _, l.Client = range []netns.NsHandle{l.router, l.Host} {
		l.Hold(l.Nodes...)
	}
}

// replaceSaru drains and stops n, and calls start. The connections to the other directors must survive.
func (l *upgradedCluster) replaceSaru(n *sarulab.Node, start func()) {
	l.Helper()
	l.holdOnAll()
	l.Must(n.Command("drain", "--wait", "0s"))
	l.CheckHeld("/")
	l.Held = slices.DeleteFunc(l.Held, func(c *sarulab.HeldConn) bool { return c.Director == n.Name && c.Close() == nil })
	l.Must(n.Command("drain"))
	l.StopCleanly(n)
	l.CheckHeld("/")
	start()
	l.AwaitBuckets("all serve again", l.IsEvenlyShared)
	l.CheckHeld("/")
	l.AwaitHealthEverywhere(verdict.Healthy)
	l.CheckNoLANFaults()
}

// awaitMastersMAC waits until a client has the master's MAC for both addresses. It sends datagrams,
// because TCP would confirm the old entry.
func (l *upgradedCluster) awaitMastersMAC(client netns.NsHandle) {
	l.Helper()
	st, err := l.Nodes[0].Status()
	l.Must(err)
	master := l.Nodes[slices.IndexFunc(l.Nodes, func(n *sarulab.Node) bool { return n.Name == st.Master })]
	for _, vip := range []string{sarulab.VIP4, sarulab.VIP6} {
		l.Must(sarulab.InNamespace(client, func() error {
			c, err := net.Dial("udp", net.JoinHostPort(vip, "9"))
			if err != nil {
				return err
			}
			defer c.Close()
			_, err = c.Write([]byte("x"))
			return err
		}))
		l.Eventually(vip+" is at the master's MAC", func() string {
			if entry := l.RunIn(client, "ip neigh show "+vip); !strings.Contains(entry, master.MACOf("eth0")) {
				return "the entry is " + entry
			}
			return ""
		})
	}
}

func TestFloodingClusterInModeAutoUpgradesAndReturnsWithoutLoss(t *testing.T) {
	need.Native(t)
	need.BPF(t)
	// 'saru init' of 0.6.0 wrote such a MAC.
	const writtenMAC = "02:73:0a:09:00:64"
	for i, c := range []struct {
		directors    int
		isMasterLast bool
		backend, mac string
	}{
		{2, false, "bpf", writtenMAC},
		{2, true, "nftables", ""},
		{3, false, "nftables", writtenMAC},
		{3, true, "bpf", ""},
	} {
		t.Run(fmt.Sprintf("%d %s", c.directors, c.backend), func(t *testing.T) {
			if i > 0 {
				need.LongCase(t)
			}
			l := newUpgradedCluster(t, c.directors, "auto", fmt.Sprintf("backend = %q\nmac = %q", c.backend, c.mac))
			l.startRelease()
			sharedMAC := cmp.Or(c.mac, sarulab.SharedMAC.String())
			l.awaitClientSendsTo(sharedMAC)
			l.setRouterEntries(sharedMAC, "permanent")
			stop := l.startShortConnections()
			order := slices.Clone(l.Nodes)
			if c.isMasterLast {
				slices.Reverse(order)
			}
			for _, n := range order {
				l.replaceSaru(n, n.Start)
				// One upgraded director ends the flooding.
				l.awaitMastersMAC(l.Host)
			}
			l.holdOnAll()

			for _, n := range order {
				l.replaceSaru(n, func() { n.StartRelease(released.V060) })
			}
			l.awaitClientSendsTo(sharedMAC)
			stop()
			l.CheckHeld("/")
		})
	}
}

func TestReleaseInModeForwardIsHealthyBesideUpgradedDirector(t *testing.T) {
	need.Long(t)
	l := newUpgradedCluster(t, 2, "forward", "")
	l.startRelease()
	l.StopCleanly(l.Nodes[1])
	l.Nodes[1].Start()
	l.AwaitBuckets("both serve", l.IsEvenlyShared)
	l.CheckStaysHealthy(3 * time.Second)
}

func startForwardingPair(t *testing.T, keys string) *upgradedCluster {
	l := newUpgradedCluster(t, 2, "forward", keys)
	l.StartEach()
	l.AwaitBuckets("both serve", l.IsEvenlyShared)
	return l
}

func TestHostWithSharedMACIsServedOnceAndLearnsTheMastersMAC(t *testing.T) {
	need.BPF(t)
	for _, backend := range []string{"bpf", "nftables"} {
		t.Run(backend, func(t *testing.T) {
			shared := sarulab.SharedMAC.String()
			l := startForwardingPair(t, fmt.Sprintf("backend = %q\nmac = %q", backend, shared))
			l.setRouterEntries(shared, "permanent")
			l.holdOnAll()

			for _, n := range l.Nodes {
				n.RecordDatagrams()
			}
			stop := l.StartClientIn(l.router)
			time.Sleep(time.Second)
			stop()
			l.CheckNoDuplicates()

			// Without broadcasts, only the answer to a unicast probe can give the router the new MAC.
			for _, family := range []string{"ipv4", "ipv6"} {
				l.RunIn(l.router, fmt.Sprintf("sysctl -w net.%s.neigh.eth0.mcast_solicit=0 net.%[1]s.neigh.eth0.delay_first_probe_time=1", family))
			}
			l.setRouterEntries(shared, "stale")
			l.awaitMastersMAC(l.router)
			l.CheckHeld("/")
			l.CheckNoLANFaults()
			if entry := l.RunIn(l.SwitchNS, "bridge fdb show br br0"); strings.Contains(entry, shared) {
				t.Errorf("a director has sent from the shared MAC:\n%s", entry)
			}
		})
	}
}

// Another cluster on the VLAN may flood with the default MAC.
func TestNewClusterInModeForwardIgnoresTheSharedMAC(t *testing.T) {
	l := startForwardingPair(t, "")
	for _, n := range l.Nodes {
		if link := l.RunIn(n.NS, "ip -details link show eth0"); !strings.Contains(link, "promiscuity 0") {
			t.Errorf("%s is promiscuous: %s", n.Name, link)
		}
	}
	l.setRouterEntries(sarulab.SharedMAC.String(), "permanent")
	if sarulab.DialFromWithin(l.router, sarulab.VIP4, sarulab.Pace.Lease) == nil {
		t.Error("a frame for the shared MAC is accepted")
	}
}

// A file for IPVS without a mode floods in 0.6.0, and now forwards and accepts the default MAC. This
// file does the same for a server on the directors.
func TestForwardingDirectorStaysOutBesideFloodingRelease(t *testing.T) {
	need.Long(t)
	l := newUpgradedCluster(t, 2, "flood", fmt.Sprintf("mac = %q", sarulab.SharedMAC))
	d1, d2 := l.Nodes[0], l.Nodes[1]
	l.startRelease()
	l.StopCleanly(d2)
	l.setRouterEntries(sarulab.SharedMAC.String(), "permanent")
	stopDatagrams := l.StartTraffic()
	stop := l.startShortConnections()
	d2.EditOwnConfig("'flood'", "'forward'")
	d2.Start()
	// A joining director waits for 10 s beside a host that it takes for a stranger.
	for end := time.Now().Add(15 * time.Second); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
		if st, err := d2.Status(); err == nil && st.Share.OpenBuckets > 0 {
			t.Fatal("the director in mode forward serves beside the one in mode flood")
		}
	}
	d2.AwaitStatusText("share.mode differs")
	stop()
	if d1.Command("drain") == nil {
		t.Error("the drain of the only serving director succeeds")
	}

	// The operator restarts it regardless.
	stoppedAt := time.Now()
	d1.EditOwnConfig("'flood'", "'forward'")
	l.StopCleanly(d1)
	d1.Start()
	l.AwaitBuckets("both serve", l.IsEvenlyShared)
	l.CheckGap("the last release restarts", stoppedAt, 6*time.Second)
	l.holdOnAll()
	stopDatagrams()
	l.CheckNoDuplicates()
}
