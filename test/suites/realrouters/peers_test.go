package realrouters

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"saru/test/lib/lab"
	"saru/test/lib/need"
)

// checkRanksAndPowerCut shows both routes, and BFD, with some kind of peers.
func checkRanksAndPowerCut(s *scene) {
	s.awaitServedBy(all)
	s.withoutLoss(func() {
		s.drainAndUndrain(s.d3, "d1 d2")
		s.command(s.d1, "drain")
		s.command(s.d2, "drain")
		s.awaitServedBy("d3")
	})
	s.must(s.d3.PowerCut())
	s.awaitServedBy("d1 d2")
}

// The directors still reach each other by IPv4, which [cluster] requires.
func TestAddressesAndSessionsOfIPv6Alone(t *testing.T) {
	need.Long(t)
	withEachDaemon(t, Config{Addresses: []string{Address6, Network6}}, checkRanksAndPowerCut)
}

func TestUnnumberedPeers(t *testing.T) {
	need.Long(t)
	withEachDaemon(t, Config{Peers: Unnumbered}, checkRanksAndPowerCut)
}

func TestRouteServerInAnotherSubnet(t *testing.T) {
	need.Long(t)
	s := newScene(t, Config{Daemon: lab.BIRD, DaemonOfFirst: lab.FRR, Peers: Multihop, Addresses: []string{Address4}})
	rules, err := s.d2.RunSaru(s.ctx, "check", "--firewall", "nft")
	s.must(err)
	if !regexp.MustCompile(regexp.QuoteMeta(s.Lab.Clients[0].Gateway().String()) + ` .*4784`).MatchString(rules) {
		t.Errorf("the rules do not admit the route server's BFD:\n%s", rules)
	}
	checkRanksAndPowerCut(s)
}

// Without BFD the router would keep a dead director until the hold time ends.
func TestFirewallRulesAdmitBFDInAnotherDirectorsSubnet(t *testing.T) {
	need.Long(t)
	const dropInput = `add table inet filter; add chain inet filter input { type filter hook input priority 0; policy drop; }
		add rule inet filter input ct state established,related accept`
	s := newScene(t, Config{Daemon: lab.BIRD, BFD: time.Second})
	s.stopSending()
	for _, d := range []*Director{s.d1, s.d2} {
		_, err := d.Run(s.ctx, "nft", dropInput)
		s.must(err)
	}
	awaitSessions := func(want int) {
		s.must(s.Await(func() error {
			got, err := s.d2.Speaker.CountBFDSessions(s.ctx)
			if err == nil && got != want {
				err = fmt.Errorf("d2 has %d BFD sessions, want %d", got, want)
			}
			return err
		}))
	}
	awaitSessions(0)
	rules, err := s.d1.RunSaru(s.ctx, "check", "--firewall", "nft")
	s.must(err)
	s.must(s.d2.WriteFile("rules.nft", rules))
	_, err = s.d2.Run(s.ctx, "nft", "-f", s.d2.Path("rules.nft"))
	s.must(err)
	awaitSessions(2)
}

// With iBGP the path cannot be longer, so at BIRD the origin alone ranks the routes.
func TestInternalPeers(t *testing.T) {
	need.Long(t)
	withEachDaemon(t, Config{Peers: Internal}, checkRanksAndPowerCut)
}

// FRR would send an address's metric as the MED, and routers share flows only between equal ones.
func TestDirectorsWithDifferentDaemonsShareTheClients(t *testing.T) {
	need.Long(t)
	for router, first := range map[lab.RoutingDaemon]lab.RoutingDaemon{lab.BIRD: lab.FRR, lab.FRR: lab.BIRD} {
		t.Run(string(router), func(t *testing.T) {
			s := newScene(t, Config{Daemon: router, DaemonOfFirst: first})
			s.awaitServedBy(all)
			s.drainAndUndrain(s.d1, "d2 d3")
		})
	}
}

// BIRD ignores GRACEFUL_SHUTDOWN, so there the longer path alone outweighs the detour.
func TestFitDirectorBehindOtherRoutersIsPreferred(t *testing.T) {
	need.Long(t)
	withEachDaemon(t, Config{Peers: Tiers, Addresses: []string{Address4}}, func(s *scene) {
		s.awaitServedBy("d1")
		spine, farLeaf := s.Lab.Clients[1], s.Lab.Clients[2]
		s.must(s.Await(func() error {
			route, err := farLeaf.Run(s.ctx, "ip", "route", "show", Address4)
			if err == nil && !strings.Contains(route, "to-lower") {
				err = fmt.Errorf("the far leaf's route is %q", route)
			}
			return err
		}))
		s.command(s.d1, "drain")
		s.awaitRoutes(spine.Name)
		s.must(s.Await(func() error { return s.CheckAnswers(Address4, "d2") }))
		s.drainLast(s.d2)
		s.awaitServedBy("d1")
	})
}

// d1 runs BIRD in both cases, so the two snippets must give equal metrics.
func TestLastResortLosesUnderOSPF(t *testing.T) {
	need.Long(t)
	withEachDaemon(t, Config{Peers: OSPF, DaemonOfFirst: lab.BIRD, Addresses: []string{Address4}, HoldTime: time.Minute}, func(s *scene) {
		s.command(s.d1, "drain")
		s.awaitServedBy("d2 d3")
		s.command(s.d2, "drain")
		s.awaitServedBy("d3")
		s.drainLast(s.d3)
		s.awaitServedBy(all)
	})
}
