package arp

import (
	"net/netip"
	"testing"
	"testing/synctest"
	"time"
)

// runBesideRouter runs a test with a share that the router has answered once.
func runBesideRouter(t *testing.T, hostCount int, test func(*testing.T, *testLAN, *Port)) {
	synctest.Test(t, func(t *testing.T) {
		l := newTestLAN(t, hostCount)
		p := l.addPort(l.hosts...)
		l.check(p, 0)
		test(t, l, p)
	})
}

func TestOnlyTheRouterIsAskedWhileItAnswers(t *testing.T) {
	runBesideRouter(t, 8, func(t *testing.T, l *testLAN, p *Port) {
		for range 30 {
			if got, _ := l.check(p, time.Second); len(got) != 1 || got[0].target != l.hosts[0] || got[0].isBroadcast {
				t.Fatalf("sent %v", got)
			}
		}
		if p.HasLostRequests() {
			t.Error("an answered request counts as lost")
		}
		if got := p.RouterMAC(true); got != [6]byte{2, 5: 1} {
			t.Errorf("the router's MAC is %x", got)
		}
	})
}

// The second request must be answered, or the director would take itself for deaf.
func TestAnotherHostStandsInForDeadRouter(t *testing.T) {
	runBesideRouter(t, 8, func(t *testing.T, l *testLAN, p *Port) {
		l.answering = l.hosts[3:]
		l.check(p, time.Second)
		for i := range 20 {
			if frames, isAnswered := l.check(p, 2*tick); !isAnswered {
				t.Fatalf("request %d has no answer: %v", i+2, frames)
			}
		}
		if got := p.RouterMAC(true); got != [6]byte{} {
			t.Errorf("the dead router has the MAC %x", got)
		}
		l.answering = l.hosts
		p.AskRouters(t.Context(), 0)
		l.check(p, time.Second)
		if got, _ := l.check(p, time.Second); got[0].target != l.hosts[0] {
			t.Errorf("%v is asked although the router is back", got[0].target)
		}
	})
}

// A second lost request would make the link poor, and delay a takeover by three leases.
func TestNewClientStandsInForLostHost(t *testing.T) {
	runBesideRouter(t, 1, func(t *testing.T, l *testLAN, p *Port) {
		client, director := addrOf(20), addrOf(21)
		p.config.IsVirtual = func(netip.Addr) bool { return false }
		p.config.FindHosts = func() (map[Role][]netip.Addr, []netip.Addr) { return nil, []netip.Addr{director} }
		p.AddClient(director)
		p.AddClient(client)
		l.answering = []netip.Addr{client}
		l.check(p, time.Second)
		if frames, isAnswered := l.check(p, 2*tick); !isAnswered {
			t.Errorf("the second request has no answer: %v", frames)
		}
		if frames := l.listFramesFor(director); len(frames) > 0 {
			t.Errorf("a director was asked: %v", frames)
		}
	})
}

// addNeighbour lists a host as a mere neighbour, and lets it alone answer.
func addNeighbour(l *testLAN, p *Port) {
	l.agent.setFindings(p, append(p.findings, host{addr: addrOf(30), role: Neighbour}), nil)
	l.answering = []netip.Addr{addrOf(30)}
}

func TestNeighbourShowsALinkOnlyWhereNoBetterHostIsKnown(t *testing.T) {
	for name, c := range map[string]struct {
		hosts                       []netip.Addr
		haveAnswered, trusts, wants bool
	}{
		"a router":                         {hosts: []netip.Addr{addrOf(1)}, haveAnswered: true},
		"a router that has never answered": {hosts: []netip.Addr{addrOf(1)}},
		"a client":                         {hosts: []netip.Addr{addrOf(2)}, haveAnswered: true},
		"a client that has never answered": {hosts: []netip.Addr{addrOf(2)}, wants: true},
		"a share that trusts neighbours":   {hosts: []netip.Addr{addrOf(1)}, haveAnswered: true, trusts: true, wants: true},
		"no other host":                    {wants: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			l := newTestLAN(t, 2)
			p := l.addPort(c.hosts...)
			p.config.TrustsNeighbours = c.trusts
			if c.haveAnswered {
				l.check(p, 0)
			}
			addNeighbour(l, p)
			for range 20 {
				l.check(p, time.Second)
			}
			if _, got := l.check(p, time.Second); got != c.wants {
				t.Errorf("%s: the link check is answered: %t", name, got)
			}
			// A survey asks neighbours too.
			l.reply(addrOf(30))
			if got := p.readAnswer(isNoDirector); got != c.wants {
				t.Errorf("%s: the neighbour's reply counts: %t", name, got)
			}
		})
	}
}

func TestLinkCheckFollowsChangedDefaultRoute(t *testing.T) {
	runBesideRouter(t, 2, func(t *testing.T, l *testLAN, p *Port) {
		l.agent.setFindings(p, nil, nil)
		addNeighbour(l, p)
		l.answering = l.hosts
		if _, isAnswered := l.check(p, time.Second); !isAnswered || p.RouterMAC(true) != [6]byte{} {
			t.Errorf("without a route the check is answered: %t, and the router has the MAC %x", isAnswered, p.RouterMAC(true))
		}
		l.agent.setFindings(p, []host{{addr: l.hosts[1], role: Router}}, nil)
		l.answering = l.hosts[1:]
		l.check(p, time.Second)
		if frames, isAnswered := l.check(p, 2*tick); !isAnswered {
			t.Errorf("the new router is not asked: %v", frames)
		}
	})
}

func TestClientReplacesNeighbourAsStandIn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newTestLAN(t, 2)
		p := l.addPort()
		addNeighbour(l, p)
		l.check(p, time.Second)
		if got := p.chooseStandIn(t.Context()); got != (StandIn{addrOf(30), Neighbour}) {
			t.Errorf("without a client the stand-in is %v", got)
		}
		l.agent.setFindings(p, append(p.findings, host{addr: addrOf(2), role: Client}), nil)
		if got := p.chooseStandIn(t.Context()); got != (StandIn{addrOf(2), Client}) {
			t.Errorf("beside a client the stand-in is %v", got)
		}
	})
}

func TestDeafDirectorAsksEveryHostAtALimitedRate(t *testing.T) {
	runBesideRouter(t, 20, func(t *testing.T, l *testLAN, p *Port) {
		l.answering = nil
		for range 100 {
			l.check(p, 2*tick)
		}
		l.checkRate()
		for _, a := range l.hosts {
			if len(l.listFramesFor(a)) == 0 {
				t.Errorf("%v was not asked", a)
			}
		}
	})
}

func TestRepliesOfUnlistedHostsAndDirectorsCountForNothing(t *testing.T) {
	runBesideRouter(t, 1, func(t *testing.T, l *testLAN, p *Port) {
		l.reply(addrOf(100))
		if p.readAnswer(isNoDirector) {
			t.Error("an unlisted host's reply counts")
		}
		l.reply(l.hosts[0])
		if p.readAnswer(func(mac [6]byte) bool { return mac == [6]byte{6} }) {
			t.Error("a director's reply counts")
		}
	})
}

func TestDeadHostSoonCeasesToShowLoss(t *testing.T) {
	runBesideRouter(t, 1, func(t *testing.T, l *testLAN, p *Port) {
		l.answering = nil
		l.check(p, time.Second)
		l.check(p, time.Second)
		if !p.HasLostRequests() {
			t.Error("an unanswered request does not count as lost")
		}
		for range (searchTime + lossMemory) / time.Second {
			l.check(p, time.Second)
		}
		if p.HasLostRequests() {
			t.Error("a request to a dead host counts as lost")
		}
	})
}

func TestSharesUseEachOthersHostsUnlessTheyNeedARouter(t *testing.T) {
	l := newTestLAN(t, 2)
	withHost, without, election := l.addPort(l.hosts[1]), l.addPort(), l.addPort()
	election.config.NeedsRouter = true
	if frames, _ := l.check(election, 0); len(frames) > 0 {
		t.Errorf("a share that must ask nobody sent %v", frames)
	}
	if _, isAnswered := l.check(without, 0); !isAnswered || !withHost.readAnswer(isNoDirector) {
		t.Error("the answer does not serve both shares")
	}
	if election.readAnswer(isNoDirector) {
		t.Error("a share that must ask nobody takes another share's host")
	}
}

func TestLinkCheckDoesNotAllocate(t *testing.T) {
	l := newTestLAN(t, 8)
	p := l.addPort(l.hosts...)
	l.reply(l.hosts[0])
	allocations := testing.AllocsPerRun(20, func() {
		p.readAnswer(isNoDirector)
		p.Ask(0)
	})
	if allocations > 0 {
		t.Errorf("%v allocations", allocations)
	}
}

func FuzzReplies(f *testing.F) {
	f.Add(make([]byte, arpFrameLen))
	f.Add(append(make([]byte, ndOptionsOffset), ndOptionTargetMAC, 1, 2, 0, 0, 0, 0, 1))
	f.Fuzz(func(t *testing.T, b []byte) {
		if from := parseARPReply(b); from.addr.Is4() != (len(b) >= arpFrameLen) {
			t.Errorf("%d bytes of ARP give %v", len(b), from)
		}
		if from := parseAdvertisement(b); from.addr.IsValid() && len(b) < ndMessageLen {
			t.Errorf("%d bytes of neighbour discovery give %v", len(b), from)
		}
	})
}
