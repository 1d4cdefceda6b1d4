package fitness

import (
	"fmt"
	"net"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"saru/internal/saru/verdict"
	"saru/membership"
	"saru/test/lib/need"
	"saru/test/lib/sarulab"
)

// awaitRemoteClientsServedBy waits until exactly these directors answer the remote client, in both
// families.
func awaitRemoteClientsServedBy(l *sarulab.ClientLAN, names ...string) {
	l.Helper()
	for from, to := range map[string]string{sarulab.RemoteClient4: sarulab.VIP4, sarulab.RemoteClient6: sarulab.VIP6} {
		l.Eventually(fmt.Sprintf("%v answer %s", names, from), func() string {
			var got []string
			err := sarulab.InNamespace(l.Host, func() error {
				for range 24 {
					name, err := sarulab.FetchName("tcp", net.JoinHostPort(from, "0"), net.JoinHostPort(to, "80"))
					if err != nil {
						return err
					}
					got = append(got, name)
				}
				return nil
			})
			if slices.Sort(got); err != nil || !slices.Equal(slices.Compact(got), names) {
				return fmt.Sprint(got, err)
			}
			return ""
		})
	}
}

func checkOwnSourceAddr(n *sarulab.Node) {
	n.Helper()
	n.Eventually("own connections leave from the own address", func() string {
		for _, to := range []string{"10.9.0.9", sarulab.RemoteClient4} {
			if route := n.RunIn(n.NS, "ip route get "+to); !strings.Contains(route, "src "+n.Addr+" ") {
				return route
			}
		}
		return ""
	})
}

// A hostLoss is a loss in d1's network configuration, for which d1 must give its clients to d2.
type hostLoss struct {
	keys, lose, restore, problem string
}

const (
	loseAddr4, restoreAddr4 = "ip -4 address flush dev eth0", "ip address add 10.9.0.2/24 dev eth0; " + sarulab.AddDefaultRoute4
	loseAddr6, restoreAddr6 = "ip address del 2001:db8:9::2/64 dev eth0", "ip address add 2001:db8:9::2/64 dev eth0 nodad"
)

// checkHostLoss also checks that the verdict stays as it is for the time hold.
func checkHostLoss(t *testing.T, c hostLoss, hold time.Duration) {
	t.Parallel()
	l := sarulab.NewRemoteClientLAN(t, 2, c.keys)
	d1, d2 := l.Nodes[0], l.Nodes[1]
	servers := []string{"d1", "d2"}
	if strings.Contains(c.keys, "single") {
		servers = servers[:1]
	}
	l.StartHealthy()
	awaitRemoteClientsServedBy(l, servers...)

	l.Must(d1.Sh(c.lose))
	d1.AwaitVerdict(verdict.Degraded, c.problem+" d1")
	l.AwaitBuckets("d2 has all", sarulab.ServedWithout(d1))
	awaitRemoteClientsServedBy(l, "d2")
	d2.AwaitVerdict(verdict.Degraded, c.problem+" d1")
	l.CheckVerdictStays(hold, verdict.Degraded, c.problem+" d1")

	l.Must(d1.Sh(c.restore))
	awaitRemoteClientsServedBy(l, servers...)
	checkOwnSourceAddr(d1)
	d2.AwaitVerdict(verdict.Healthy)
}

func TestOwnerWithoutOwnAddressGivesShareAway(t *testing.T) {
	checkHostLoss(t, hostLoss{sarulab.OwnerKeys, loseAddr4, restoreAddr4, "own_address"}, 0)
}

func TestDirectorWithoutDefaultRouteGivesClientsAway(t *testing.T) {
	checkHostLoss(t, hostLoss{"mode = 'forward'", "ip route del default", sarulab.AddDefaultRoute4, "default_route"}, 0)
}

// At 'networkctl reconfigure', systemd-networkd deletes an interface's address and adds it again.
func TestOwnAddressThatIsReplacedMovesNothing(t *testing.T) {
	need.Native(t)
	t.Parallel()
	l := sarulab.NewRemoteClientLAN(t, 2, sarulab.OwnerKeys)
	d1, d2 := l.Nodes[0], l.Nodes[1]
	l.StartHealthy()
	awaitRemoteClientsServedBy(l, "d1")
	movesBefore := d2.CountEvents(membership.Moved)
	for range 3 {
		l.Must(d1.Sh(loseAddr4 + "; sleep 0.1; " + restoreAddr4))
		time.Sleep(time.Second)
	}
	awaitRemoteClientsServedBy(l, "d1")
	if moves := d2.CountEvents(membership.Moved) - movesBefore; moves > 0 {
		t.Errorf("the clients have moved %d times", moves)
	}
}

// One DHCP server or router has given both directors their routes.
func TestDefaultRouteThatAllLoseMovesNothing(t *testing.T) {
	need.Long(t)
	s := sarulab.NewCalmPair(t, sarulab.SingleOwnerKeys)
	d1, d2 := s.Nodes[0], s.Nodes[1]
	for range 3 {
		s.Must(d1.Sh("ip route del default"))
		time.Sleep(300 * time.Millisecond)
		s.Must(d2.Sh("ip route del default"))
		s.Watch(4*time.Second, verdict.Degraded, d1)
		for _, n := range []*sarulab.Node{d2, d1} {
			s.Must(n.Sh("ip route add default via 10.9.0.254"))
			s.Watch(500*time.Millisecond, verdict.Degraded, d1)
		}
		s.Watch(3*time.Second, verdict.Degraded, d1)
	}
}

// A route from a router's advertisement stops working when it expires. The kernel reports that only
// when it collects the route, which it does every 30 s.
func TestExpiredDefaultRouteIsNoticedSoon(t *testing.T) {
	t.Parallel()
	l := sarulab.NewRemoteClientLAN(t, 2, "mode = 'flood'")
	d1 := l.Nodes[0]
	l.StartHealthy()
	const lifetime, limit = 6 * time.Second, 10 * time.Second
	l.Must(d1.Sh(fmt.Sprintf("ip -6 route replace default via 2001:db8:9::9 expires %.0f", lifetime.Seconds())))
	expiresAt := time.Now().Add(lifetime)
	d1.AwaitVerdict(verdict.Degraded, "default_route d1")
	if took := time.Since(expiresAt); took > limit {
		t.Errorf("the clients of d1 got no answer for %v under a healthy verdict", took)
	}
}

func TestLossInHostNetworkMovesClientsInAllModes(t *testing.T) {
	need.Long(t)
	const restartLink = "ip link set eth0 down; sleep 2; ip link set eth0 up; " + restoreAddr6 + "; " + sarulab.AddDefaultRoute6
	for name, c := range map[string]hostLoss{
		"IPv6 address of an owner":   {sarulab.OwnerKeys, loseAddr6, restoreAddr6, "own_address"},
		"address in mode single":     {"mode = 'single'\nprefer = ['d1']", loseAddr4, restoreAddr4, "own_address"},
		"address in mode forward":    {"mode = 'forward'", loseAddr4, restoreAddr4, "own_address"},
		"IPv6 address in mode flood": {"mode = 'flood'", loseAddr6, restoreAddr6, "own_address"},
		"IPv6 route in mode flood":   {"mode = 'flood'", "ip -6 route del default", sarulab.AddDefaultRoute6, "default_route"},
		"route with an owner's link": {sarulab.OwnerKeys, restartLink, sarulab.AddDefaultRoute4, "default_route"},
	} {
		// Missing gossip would be blamed on a firewall within this time.
		t.Run(name, func(t *testing.T) { checkHostLoss(t, c, 10*time.Second) })
	}
}

func TestLastDirectorServesItsLANWithoutOwnAddress(t *testing.T) {
	t.Parallel()
	l := sarulab.NewRemoteClientLAN(t, 1, sarulab.OwnerKeys+"\nroutes = ['172.29.4.0/24 via 10.9.0.9 src 10.9.0.100']")
	d1 := l.Nodes[0]
	l.StartHealthy()
	l.Must(d1.Sh("sysctl -w net.ipv4.conf.all.promote_secondaries=0 net.ipv4.conf.eth0.promote_secondaries=0; ip -4 address flush dev eth0"))
	d1.AwaitVerdict(verdict.NotServed, "own_address d1")
	l.CheckOwner(d1)

	l.Must(d1.Sh("ip address add 10.9.0.2/24 dev eth0; " + sarulab.AddDefaultRoute4))
	checkOwnSourceAddr(d1)
	awaitRemoteClientsServedBy(l, "d1")
	d1.AwaitVerdict(verdict.Healthy)
	if routes := l.RunIn(d1.NS, "ip route"); !strings.Contains(routes, "172.29.4.0/24") {
		t.Errorf("the share's route is gone:\n%s", routes)
	}

	// An address that was removed on purpose is forgotten at a reload.
	l.Must(d1.Sh("ip address del 2001:db8:9::2/64 dev eth0"))
	d1.AwaitVerdict(verdict.Degraded, "own_address d1")
	d1.Signal(syscall.SIGHUP)
	d1.AwaitVerdict(verdict.Healthy)
}

func TestDefaultRouteThatIsNotNeededIsNotMissed(t *testing.T) {
	need.Long(t)
	t.Parallel()
	const deleteRoute = "ip route del default"
	for _, c := range []struct{ name, keys, onD1, onD2 string }{
		{"policy routing", "", "", deleteRoute + "; " + sarulab.AddDefaultRoute4 + " table 7; ip rule add from " + sarulab.VIP4 + " table 7"},
		{"share.routes", "routes = ['default via 10.9.0.9']", "", deleteRoute},
		{"a role's script", "[notify]\nmaster = '" + sarulab.AddDefaultRoute4 + "'", deleteRoute, deleteRoute},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			l := sarulab.NewRemoteClientLAN(t, 2, sarulab.OwnerKeys)
			l.EditConfig("[timing]", c.keys+"\n[timing]")
			l.Must(l.Nodes[0].Sh(c.onD1))
			l.Must(l.Nodes[1].Sh(c.onD2))
			l.StartHealthy()
			awaitRemoteClientsServedBy(l, "d1")
			l.CheckVerdictStays(6*time.Second, verdict.Healthy)
		})
	}
}

// The kernel asks for a missing neighbour only once in a while, here after an hour. A director whose
// link has just been repaired must not keep its new clients waiting for that.
func TestDirectorAsksForMissingNeighboursWhenItGetsClients(t *testing.T) {
	t.Parallel()
	l := sarulab.NewClientLAN(t, 1, "mode = 'single'")
	d1 := l.Nodes[0]
	d1.RunIn(d1.NS, "sysctl -w net.ipv4.neigh.eth0.retrans_time_ms=3600000")
	d1.RunIn(d1.NS, "ip neigh replace 10.9.0.77 dev eth0 use nud none")
	l.RunIn(l.Host, "ip address add 10.9.0.77/24 dev eth0")
	d1.Start()
	l.Eventually("the neighbour is known", func() string {
		if entry := d1.RunIn(d1.NS, "ip neigh show 10.9.0.77"); !strings.Contains(entry, "lladdr") {
			return "its entry is " + entry
		}
		return ""
	})
}

func TestAdviceOnStrayAddressSparesOwnersOtherAddresses(t *testing.T) {
	t.Parallel()
	l := sarulab.NewRemoteClientLAN(t, 1, sarulab.OwnerKeys)
	d1 := l.Nodes[0]
	l.Must(d1.Sh("ip address add " + sarulab.VIP4 + "/24 dev eth0"))
	l.StartEach()
	awaitRemoteClientsServedBy(l, "d1")
	// Any change makes saru compare the addresses again.
	l.Must(d1.Sh("ip address add 172.29.4.1/32 dev eth0"))
	time.Sleep(2 * time.Second)
	d1.AwaitLANFault("ip addr del " + sarulab.VIP4)
	st, err := d1.Status()
	l.Must(err)
	if faults := strings.Join(st.LANFaults, "\n"); strings.Contains(faults, "del "+sarulab.VIP6) {
		t.Errorf("the advice removes an address that saru serves: %s", faults)
	}
}
