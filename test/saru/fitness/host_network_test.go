package main

import (
	"fmt"
	"net"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"saru/internal/saru/verdict"
	"saru/test/need"
)

// These are the addresses of a client that the directors reach only by their default routes.
const remoteClient4, remoteClient6 = "198.51.100.7", "2001:db8:ff::7"

const (
	addDefaultRoute4 = "ip route add default via 10.9.0.9"
	addDefaultRoute6 = "ip route add default via 2001:db8:9::9"
	ownerKeys        = "mode = 'single'\nlocal = 'owner'\nprefer = ['d1']"
)

// newRemoteClientLab returns a lab whose host is the directors' default router.
func newRemoteClientLab(t *testing.T, directors int, keys string) *modeLab {
	l := newModeLab(t, directors, keys+"\nprobe_ports = [80]")
	l.setFlooding("on", l.nodes...)
	if strings.Contains(keys, "local = 'owner'") {
		l.editConfig(fmt.Sprintf("[%q, %q]", vip4, vip6), fmt.Sprintf("['%s/24', '%s/64']", vip4, vip6))
	}
	l.run(l.host, "ip address add "+remoteClient4+" dev lo")
	l.run(l.host, "ip address add "+remoteClient6+" dev lo")
	for _, n := range l.nodes {
		l.must(n.sh(addDefaultRoute4 + "; " + addDefaultRoute6))
	}
	return l
}

// awaitRemoteClientsServedBy waits until exactly these directors answer the remote client, in both
// families.
func (l *modeLab) awaitRemoteClientsServedBy(names ...string) {
	l.Helper()
	for from, to := range map[string]string{remoteClient4: vip4, remoteClient6: vip6} {
		l.eventually(fmt.Sprintf("%v answer %s", names, from), func() string {
			var got []string
			err := inNamespace(l.host, func() error {
				for range 24 {
					name, err := fetchName("tcp", net.JoinHostPort(from, "0"), net.JoinHostPort(to, "80"))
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

// awaitVerdict waits until the verdict has that level, and exactly the given problems. Each is a kind
// and its directors, as in "own_address d1".
func (n *node) awaitVerdict(level verdict.Level, problems ...string) {
	n.Helper()
	n.eventually(fmt.Sprintf("the verdict of %s is %v with %q", n.name, level, problems), func() string { return n.compareVerdict(level, problems...) })
}

func (n *node) compareVerdict(level verdict.Level, problems ...string) (complaint string) {
	st, err := n.status()
	if err != nil {
		return err.Error()
	}
	v := st.ClusterVerdict()
	var got []string
	for _, p := range v.Problems {
		got = append(got, p.Kind+" "+strings.Join(p.Directors, ","))
	}
	if slices.Sort(got); v.Level != level || !slices.Equal(got, problems) {
		return fmt.Sprintf("%v with %q: %q", v.Level, got, v.ProblemTexts())
	}
	return ""
}

// checkVerdictStays fails the test if any director has another verdict within that time.
func (l *lab) checkVerdictStays(d time.Duration, level verdict.Level, problems ...string) {
	l.Helper()
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(250 * time.Millisecond) {
		for _, n := range l.nodes {
			if complaint := n.compareVerdict(level, problems...); complaint != "" {
				l.Fatalf("the verdict of %s has become %s", n.name, complaint)
			}
		}
	}
}

func (l *modeLab) startHealthy() {
	l.Helper()
	l.startEach()
	for _, n := range l.nodes {
		n.awaitVerdict(verdict.Healthy)
	}
}

func (n *node) checkOwnSourceAddr() {
	n.Helper()
	n.eventually("own connections leave from the own address", func() string {
		for _, to := range []string{"10.9.0.9", remoteClient4} {
			if route := n.run(n.ns, "ip route get "+to); !strings.Contains(route, "src "+n.addr+" ") {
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
	loseAddr4, restoreAddr4 = "ip -4 address flush dev eth0", "ip address add 10.9.0.2/24 dev eth0; " + addDefaultRoute4
	loseAddr6, restoreAddr6 = "ip address del 2001:db8:9::2/64 dev eth0", "ip address add 2001:db8:9::2/64 dev eth0 nodad"
)

// checkHostLoss also checks that the verdict stays as it is for the time hold.
func checkHostLoss(t *testing.T, c hostLoss, hold time.Duration) {
	t.Parallel()
	l := newRemoteClientLab(t, 2, c.keys)
	d1, d2 := l.nodes[0], l.nodes[1]
	servers := []string{"d1", "d2"}
	if strings.Contains(c.keys, "single") {
		servers = servers[:1]
	}
	l.startHealthy()
	l.awaitRemoteClientsServedBy(servers...)

	l.must(d1.sh(c.lose))
	d1.awaitVerdict(verdict.Degraded, c.problem+" d1")
	l.awaitBuckets("d2 has all", servedWithout(d1))
	l.awaitRemoteClientsServedBy("d2")
	d2.awaitVerdict(verdict.Degraded, c.problem+" d1")
	l.checkVerdictStays(hold, verdict.Degraded, c.problem+" d1")

	l.must(d1.sh(c.restore))
	l.awaitRemoteClientsServedBy(servers...)
	d1.checkOwnSourceAddr()
	d2.awaitVerdict(verdict.Healthy)
}

func TestOwnerWithoutOwnAddressGivesShareAway(t *testing.T) {
	checkHostLoss(t, hostLoss{ownerKeys, loseAddr4, restoreAddr4, "own_address"}, 0)
}

func TestDirectorWithoutDefaultRouteGivesClientsAway(t *testing.T) {
	checkHostLoss(t, hostLoss{"mode = 'auto'", "ip route del default", addDefaultRoute4, "default_route"}, 0)
}

// One DHCP server or router has given both directors their routes.
func TestDefaultRouteThatAllLoseMovesNothing(t *testing.T) {
	need.Long(t)
	s := newCalmSite(t, singleOwnerKeys)
	d1, d2 := s.nodes[0], s.nodes[1]
	for range 3 {
		s.must(d1.sh("ip route del default"))
		time.Sleep(300 * time.Millisecond)
		s.must(d2.sh("ip route del default"))
		s.watch(4*time.Second, verdict.Degraded, d1)
		for _, n := range []*node{d2, d1} {
			s.must(n.sh("ip route add default via 10.9.0.254"))
			s.watch(500*time.Millisecond, verdict.Degraded, d1)
		}
		s.watch(3*time.Second, verdict.Degraded, d1)
	}
}

// A route from a router's advertisement stops working when it expires. The kernel reports that only
// when it collects the route, which it does every 30 s.
func TestExpiredDefaultRouteIsNoticedSoon(t *testing.T) {
	t.Parallel()
	l := newRemoteClientLab(t, 2, "mode = 'flood'")
	d1 := l.nodes[0]
	l.startHealthy()
	const lifetime, limit = 6 * time.Second, 10 * time.Second
	l.must(d1.sh(fmt.Sprintf("ip -6 route replace default via 2001:db8:9::9 expires %.0f", lifetime.Seconds())))
	expiresAt := time.Now().Add(lifetime)
	d1.awaitVerdict(verdict.Degraded, "default_route d1")
	if took := time.Since(expiresAt); took > limit {
		t.Errorf("the clients of d1 got no answer for %v under a healthy verdict", took)
	}
}

func TestLossInHostNetworkMovesClientsInAllModes(t *testing.T) {
	need.Long(t)
	const restartLink = "ip link set eth0 down; sleep 2; ip link set eth0 up; " + restoreAddr6 + "; " + addDefaultRoute6
	for name, c := range map[string]hostLoss{
		"IPv6 address of an owner":   {ownerKeys, loseAddr6, restoreAddr6, "own_address"},
		"address in mode single":     {"mode = 'single'\nprefer = ['d1']", loseAddr4, restoreAddr4, "own_address"},
		"address in mode auto":       {"mode = 'auto'", loseAddr4, restoreAddr4, "own_address"},
		"address in mode forward":    {"mode = 'forward'", loseAddr4, restoreAddr4, "own_address"},
		"IPv6 address in mode flood": {"mode = 'flood'", loseAddr6, restoreAddr6, "own_address"},
		"IPv6 route in mode flood":   {"mode = 'flood'", "ip -6 route del default", addDefaultRoute6, "default_route"},
		"route with an owner's link": {ownerKeys, restartLink, addDefaultRoute4, "default_route"},
	} {
		// Missing gossip would be blamed on a firewall within this time.
		t.Run(name, func(t *testing.T) { checkHostLoss(t, c, 10*time.Second) })
	}
}

func TestLastDirectorServesItsLANWithoutOwnAddress(t *testing.T) {
	t.Parallel()
	l := newRemoteClientLab(t, 1, ownerKeys+"\nroutes = ['172.29.4.0/24 via 10.9.0.9 src 10.9.0.100']")
	d1 := l.nodes[0]
	l.startHealthy()
	l.must(d1.sh("sysctl -w net.ipv4.conf.all.promote_secondaries=0 net.ipv4.conf.eth0.promote_secondaries=0; ip -4 address flush dev eth0"))
	d1.awaitVerdict(verdict.NotServed, "own_address d1")
	l.checkOwner(d1)

	l.must(d1.sh("ip address add 10.9.0.2/24 dev eth0; " + addDefaultRoute4))
	d1.checkOwnSourceAddr()
	l.awaitRemoteClientsServedBy("d1")
	d1.awaitVerdict(verdict.Healthy)
	if routes := l.run(d1.ns, "ip route"); !strings.Contains(routes, "172.29.4.0/24") {
		t.Errorf("the share's route is gone:\n%s", routes)
	}

	// An address that was removed on purpose is forgotten at a reload.
	l.must(d1.sh("ip address del 2001:db8:9::2/64 dev eth0"))
	d1.awaitVerdict(verdict.Degraded, "own_address d1")
	d1.signal(syscall.SIGHUP)
	d1.awaitVerdict(verdict.Healthy)
}

func TestDefaultRouteThatIsNotNeededIsNotMissed(t *testing.T) {
	need.Long(t)
	t.Parallel()
	const deleteRoute = "ip route del default"
	for _, c := range []struct{ name, keys, onD1, onD2 string }{
		{"policy routing", "", "", deleteRoute + "; " + addDefaultRoute4 + " table 7; ip rule add from " + vip4 + " table 7"},
		{"share.routes", "routes = ['default via 10.9.0.9']", "", deleteRoute},
		{"a role's script", "[notify]\nmaster = '" + addDefaultRoute4 + "'", deleteRoute, deleteRoute},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			l := newRemoteClientLab(t, 2, ownerKeys)
			l.editConfig("[timing]", c.keys+"\n[timing]")
			l.must(l.nodes[0].sh(c.onD1))
			l.must(l.nodes[1].sh(c.onD2))
			l.startHealthy()
			l.awaitRemoteClientsServedBy("d1")
			l.checkVerdictStays(6*time.Second, verdict.Healthy)
		})
	}
}

// The kernel asks for a missing neighbour only once in a while, here after an hour. A director whose
// link has just been repaired must not keep its new clients waiting for that.
func TestDirectorAsksForMissingNeighboursWhenItGetsClients(t *testing.T) {
	t.Parallel()
	l := newModeLab(t, 1, "mode = 'single'")
	d1 := l.nodes[0]
	d1.run(d1.ns, "sysctl -w net.ipv4.neigh.eth0.retrans_time_ms=3600000")
	d1.run(d1.ns, "ip neigh replace 10.9.0.77 dev eth0 use nud none")
	l.run(l.host, "ip address add 10.9.0.77/24 dev eth0")
	d1.start()
	l.eventually("the neighbour is known", func() string {
		if entry := d1.run(d1.ns, "ip neigh show 10.9.0.77"); !strings.Contains(entry, "lladdr") {
			return "its entry is " + entry
		}
		return ""
	})
}

func TestAdviceOnStrayAddressSparesOwnersOtherAddresses(t *testing.T) {
	t.Parallel()
	l := newRemoteClientLab(t, 1, ownerKeys)
	d1 := l.nodes[0]
	l.must(d1.sh("ip address add " + vip4 + "/24 dev eth0"))
	l.startEach()
	l.awaitRemoteClientsServedBy("d1")
	// Any change makes saru compare the addresses again.
	l.must(d1.sh("ip address add 172.29.4.1/32 dev eth0"))
	time.Sleep(2 * time.Second)
	d1.awaitLANFault("ip addr del " + vip4)
	st, err := d1.status()
	l.must(err)
	if faults := strings.Join(st.LANFaults, "\n"); strings.Contains(faults, "del "+vip6) {
		t.Errorf("the advice removes an address that saru serves: %s", faults)
	}
}
