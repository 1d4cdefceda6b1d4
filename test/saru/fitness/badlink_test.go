package main

import (
	"context"
	"fmt"
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netns"

	"saru/internal/saru/api"
	"saru/internal/saru/verdict"
	"saru/test/need"
)

// badLinkTime is for how long a link stays bad. The queue of a congested one takes 2 s to fill.
const badLinkTime = 5 * time.Second

// A badLinkSite is a pair with the default lease and no ping node, and a client that sends numbered
// datagrams. d1 starts first, so it is the master, and the owner in mode single.
type badLinkSite struct {
	*lab
	// neighbour is a host on the LAN, which may be the directors' router.
	neighbour netns.NsHandle
}

// newBadLinkSite builds the site. router is the directors' default router, or is empty.
func newBadLinkSite(t *testing.T, mode, router string) *badLinkSite {
	s := &badLinkSite{lab: newLab(t, 2, "")}
	s.editConfig("[share]", fmt.Sprintf("[share]\nmode = %q", mode))
	s.neighbour = s.newNS()
	s.plug(s.neighbour, "br0", "neighbour", "10.9.0.254")
	s.run(s.neighbour, "ip address add fe80::254/64 dev eth0 nodad")
	for _, n := range s.nodes {
		s.run(n.ns, "ip address add fe80::d:"+n.name[1:]+"/64 dev eth0 nodad")
		if router != "" {
			s.run(n.ns, "ip route add default via "+router+" dev eth0")
		}
	}
	return s
}

// start starts both directors, and returns a function that stops the client. The client has found d1
// before d2 starts, so d2 never hears it ask.
func (s *badLinkSite) start() (stopClient func()) {
	s.nodes[0].start()
	s.awaitBuckets("d1 serves", func(open map[string]int) bool { return open["d1"] == 256 })
	stopClient = s.startTraffic()
	s.nodes[1].start()
	s.awaitSettledPair()
	// Gossip may have to name a host first, and a host is asked once a second.
	time.Sleep(3 * time.Second)
	return stopClient
}

func (s *badLinkSite) awaitSettledPair() {
	s.Helper()
	s.eventually("both directors are ready", func() string {
		for _, n := range s.nodes {
			if st, err := n.status(); err != nil || st.State != "ready" || st.StateReason != "" {
				return fmt.Sprintf("%s: %v, %+v", n.name, err, st)
			}
		}
		return ""
	})
}

// dropAtPort drops a percentage of the frames at n's switch port. The hook is the port's, so egress
// is the way to n.
func (s *badLinkSite) dropAtPort(n *node, hook string, percent int) {
	s.Helper()
	s.run(s.switchNS, fmt.Sprintf("nft add table netdev bad ; add chain netdev bad %[1]s { type filter hook %[1]s device %[2]s priority 0 ; } ; "+
		"add rule netdev bad %[1]s numgen random mod 100 <= %[3]d drop", hook, n.name, percent-1))
}

// congest fills a queue of 350 ms on the way to n, until the returned function is called.
func (s *badLinkSite) congest(n *node) (stop func()) {
	s.Helper()
	s.run(s.switchNS, "tc qdisc add dev "+n.name+" root tbf rate 4mbit burst 16k latency 350ms")
	var c net.PacketConn
	s.must(inNamespace(s.neighbour, func() (err error) {
		c, err = net.ListenPacket("udp4", ":0")
		return err
	}))
	ctx, cancel := context.WithTimeout(s.Context(), badLinkTime+pace.timeout)
	s.goUntilCleanup(cancel, func() {
		defer c.Close()
		to, began := &net.UDPAddr{IP: net.ParseIP(n.addr), Port: 9}, time.Now()
		for sent := 0; ctx.Err() == nil; sent++ {
			// The queue drops some datagrams, which is the purpose.
			_, _ = c.WriteTo(make([]byte, 1200), to)
			time.Sleep(time.Until(began.Add(time.Duration(sent) * 2 * time.Millisecond)))
		}
	})
	return func() {
		cancel()
		s.run(s.switchNS, "tc qdisc del dev "+n.name+" root")
	}
}

// breakLink gives n's link the named fault, and returns the repair.
func (s *badLinkSite) breakLink(n *node, fault string) (repair func()) {
	switch fault {
	case "congested":
		return s.congest(n)
	case "deaf":
		s.dropAtPort(n, "egress", 100)
	case "mute":
		s.dropAtPort(n, "ingress", 100)
	case "lossy":
		s.dropAtPort(n, "egress", 35)
		s.dropAtPort(n, "ingress", 35)
	}
	return func() { s.run(s.switchNS, "nft delete table netdev bad") }
}

// watchHealthy checks for badLinkTime that n keeps the buckets that it has.
func (s *badLinkSite) watchHealthy(n *node) {
	s.Helper()
	before, err := n.status()
	s.must(err)
	for end := time.Now().Add(badLinkTime); time.Now().Before(end); time.Sleep(pace.pollInterval) {
		st, err := n.status()
		s.must(err)
		if st.Share.OpenBuckets < before.Share.OpenBuckets || st.ProtocolStats.Fences > before.ProtocolStats.Fences {
			s.Fatalf("%s has no fault, but has %d of its %d buckets, and is %s: %s", n.name, st.Share.OpenBuckets, before.Share.OpenBuckets, st.State, st.StateReason)
		}
	}
}

// awaitBlame waits until the verdict of the healthy director blames the link of the sick one, and
// neither a firewall nor itself.
func (s *badLinkSite) awaitBlame(healthy, sick *node) {
	s.Helper()
	s.eventually("the verdict blames "+sick.name, func() string {
		st, err := healthy.status()
		s.must(err)
		isBlamed := slices.ContainsFunc(st.Members, func(m api.MemberStatus) bool { return m.Name == sick.name && m.HasPoorLink })
		isMisled := slices.ContainsFunc(st.Verdict.Problems, func(p verdict.Problem) bool {
			return p.Kind == verdict.KindReportUnknown || p.Remedy == "" || slices.Contains(p.Directors, healthy.name)
		})
		if !isBlamed || isMisled || st.Verdict.Level == verdict.Healthy {
			return fmt.Sprintf("%+v", st.Verdict)
		}
		return ""
	})
}

func TestBadLinkCostsOnlyItsOwnClients(t *testing.T) {
	for _, c := range []struct {
		mode, fault, router string
		// sick is the index of the director with the bad link.
		sick    int
		isShort bool
	}{
		{"single", "deaf", "10.9.0.254", 1, true},
		{"single", "congested", "10.9.0.254", 1, true},
		{"single", "lossy", "10.9.0.254", 1, false},
		{"single", "mute", "10.9.0.254", 1, true},
		{"single", "deaf", "fe80::254", 1, false},
		{"single", "deaf", "", 1, true},
		{"single", "deaf", "10.9.0.254", 0, false},
		{"single", "mute", "10.9.0.254", 0, false},
		{"flood", "deaf", "10.9.0.254", 0, true},
		{"flood", "mute", "10.9.0.254", 1, false},
		{"flood", "congested", "10.9.0.254", 0, false},
		{"flood", "lossy", "10.9.0.254", 1, false},
		{"forward", "deaf", "10.9.0.254", 0, false},
		{"forward", "deaf", "", 1, false},
		{"forward", "congested", "10.9.0.254", 0, false},
	} {
		t.Run(fmt.Sprintf("%s, d%d %s, router %q", c.mode, c.sick+1, c.fault, c.router), func(t *testing.T) {
			if !c.isShort {
				need.LongCase(t)
			}
			need.Native(t)
			t.Parallel()
			s := newBadLinkSite(t, c.mode, c.router)
			sick, healthy := s.nodes[c.sick], s.nodes[1-c.sick]
			stopClient := s.start()
			defer stopClient()
			began := time.Now()
			repair := s.breakLink(sick, c.fault)
			s.watchHealthy(healthy)
			switch {
			case c.mode == "single" && c.sick == 1:
				s.checkSeamless(c.fault, began)
			case c.fault == "deaf" || c.fault == "mute":
				s.checkFailoverGap(c.fault, began)
			}
			if c.fault == "deaf" || c.fault == "congested" {
				s.awaitBlame(healthy, sick)
			}
			repairedAt := time.Now()
			repair()
			// The probes that the sick director has lost must not count against the other one now.
			if c.mode == "single" {
				s.watchHealthy(healthy)
			}
			s.awaitSettledPair()
			stopClient()
			if c.mode == "flood" && c.fault == "deaf" {
				s.checkDuplicatesEndWithFirstHeartbeats(repairedAt)
			} else {
				s.checkNoDuplicates()
			}
		})
	}
}

// checkDuplicatesEndWithFirstHeartbeats bounds the overlap after a deaf holder's repair. The holder accepts
// flooded frames until it hears of the takeover, as after a split ("Known limits" in protocol.md).
func (s *badLinkSite) checkDuplicatesEndWithFirstHeartbeats(repairedAt time.Time) {
	s.Helper()
	first, last, n := s.duplicates()
	s.Logf("%d datagrams were accepted twice, within %v", n, last.Sub(first))
	if n > 0 && (first.Before(repairedAt) || last.Sub(first) > pace.lease) {
		s.Errorf("both accepted from %v to %v after the repair", first.Sub(repairedAt), last.Sub(repairedAt))
	}
}

// In mode forward all clients pass the master. A lossy link seems good for a second now and then, which
// must not bring the lead back.
func TestLossyMasterLeavesForwardingToItsPeer(t *testing.T) {
	need.Native(t)
	s := newBadLinkSite(t, "forward", "10.9.0.254")
	sick, healthy := s.nodes[0], s.nodes[1]
	stopClient := s.start()
	defer stopClient()
	measureHealthyPart := func(when string, length time.Duration) float64 {
		since := time.Now()
		time.Sleep(length)
		traffic := s.logTraffic(when, since)
		return float64(traffic.By[healthy.name]) / float64(traffic.Sent)
	}
	before := measureHealthyPart("before", 2*time.Second)
	began := time.Now()
	s.dropAtPort(sick, "egress", 25)
	s.dropAtPort(sick, "ingress", 25)
	s.eventually("d2 leads", func() string {
		st, err := healthy.status()
		s.must(err)
		if !strings.HasPrefix(st.Master, healthy.name) {
			return "the master is " + st.Master
		}
		return ""
	})
	t.Logf("d2 leads after %v", time.Since(began))
	for range 4 {
		// A period does not hold equally many datagrams of each flow.
		if part := measureHealthyPart("beside a lossy director", 2*time.Second); part < 0.95*before {
			t.Errorf("d2 got %.0f %% of the datagrams, and %.0f %% before", 100*part, 100*before)
		}
	}
	stopClient()
	s.checkNoDuplicates()
}

// A director that has never heard anybody takes itself for the only one, and announces the address.
// The owner must win the clients back.
func TestOwnerDefendsAddressAgainstDirectorThatStartsDeaf(t *testing.T) {
	need.Native(t)
	s := newBadLinkSite(t, "single", "10.9.0.254")
	owner, deaf := s.nodes[0], s.nodes[1]
	owner.start()
	s.awaitBuckets("d1 serves", s.sharedBy(1))
	defer s.startTraffic()()
	s.breakLink(deaf, "deaf")
	began := time.Now()
	deaf.start()
	s.awaitBuckets("d2 claims the share too", func(open map[string]int) bool { return open["d2"] == 256 })
	s.watchHealthy(owner)
	s.checkSeamless("a deaf start", began)
	st, err := owner.status()
	s.must(err)
	if st.Verdict.Level != verdict.Degraded {
		t.Errorf("all clients are served without a standby, but the verdict is %+v", st.Verdict)
	}
}

// The owner's heartbeats stop reaching the standby, while both reach the router. So the standby takes
// over, although the owner has renewed its lease without an ack.
func TestOneWayCutBesideRouterMakesNoSecondAcceptor(t *testing.T) {
	need.Native(t)
	s := newBadLinkSite(t, "flood", "10.9.0.254")
	stopClient := s.start()
	defer stopClient()
	began := time.Now()
	s.dropAtSwitch("egress", "ether saddr "+s.nodes[0].macOf("eth0"), s.nodes[1])
	s.awaitBuckets("d2 has all", func(open map[string]int) bool { return open["d2"] == 256 && open["d1"] == 0 })
	s.watchHealthy(s.nodes[1])
	s.checkFailoverGap("a cut in one direction", began)
	stopClient()
	s.checkNoDuplicates()
}

// The router's answers must not stretch the lease of a director whose own link has failed.
func TestMuteDirectorBesideRouterKeepsLeaseBound(t *testing.T) {
	need.Native(t)
	need.Long(t)
	s := newBadLinkSite(t, "flood", "10.9.0.254")
	stopClient := s.start()
	defer stopClient()
	v := s.nodes[1].asVictim()
	v.beginFailure()
	s.breakLink(v.node, "mute")
	s.awaitBuckets("d1 has all", func(open map[string]int) bool { return open["d1"] == 256 && open["d2"] == 0 })
	time.Sleep(2 * pace.lease)
	v.checkLeaseBound("a mute director")
	stopClient()
	s.checkNoDuplicates()
}

// Switches that inspect ARP count the requests of all shares together. Each share asks at every
// other tick, ten times a second. Four shares ask at the same ticks.
func TestSharesOnOneInterfaceAskTheRouterTogether(t *testing.T) {
	need.Native(t)
	need.Long(t)
	s := newBadLinkSite(t, "single", "10.9.0.254")
	var furtherShares strings.Builder
	for id := 2; id <= 4; id++ {
		fmt.Fprintf(&furtherShares, "[[share]]\nid = %d\nmode = 'single'\naddresses = ['10.9.0.%d']\ninterface = 'eth0'\ntarget = 'local'\n", id, 100+id)
	}
	s.editConfig("[share]", furtherShares.String()+"[[share]]\nid = 1")
	defer s.start()()
	owner, standby := s.nodes[0], s.nodes[1]
	s.run(s.neighbour, "nft add table arp count ; add chain arp count in { type filter hook input priority 0 ; } ; "+
		"add rule arp count in arp saddr ip "+standby.addr+" arp daddr ip 10.9.0.254 counter")
	s.breakLink(standby, "deaf")
	began := time.Now()
	time.Sleep(2 * time.Second)
	counted := regexp.MustCompile(`packets (\d+)`).FindStringSubmatch(s.run(s.neighbour, "nft list table arp count"))
	requests, err := strconv.Atoi(counted[1])
	s.must(err)
	rate := float64(requests) / time.Since(began).Seconds()
	t.Logf("%.1f requests a second", rate)
	if rate < 1 || rate >= 15 {
		t.Error("want some requests, and fewer than 15 in a second")
	}
	s.watchHealthy(owner)
}
