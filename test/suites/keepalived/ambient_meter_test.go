package keepalived

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"saru/internal/daemon/control"
	"saru/internal/interdaemon/ownership"
	"saru/internal/saru/api"
	"saru/test/lib/ambient"
	"saru/test/lib/lab"
	"saru/test/lib/labtest"
	"saru/test/lib/stall"
)

const pollInterval = time.Second

var secondLAN = lab.Network{Interface: "eth1", Subnet: netip.MustParsePrefix("10.9.1.0/24")}

// callFromLAN lets c1 resolve the virtual address. A standby that starts later hears no broadcast of
// that client, and so may know no other host than the router.
var callFromLAN = event{"call", func(d *director) {
	labtest.Must(d.site.t, d.site.node("c1").Do(func() error {
		call(vip)
		return nil
	}))
}}

// An ambientMeter runs an event around one site, and records what it costs.
type ambientMeter struct {
	meter
	pools [2]pool
	// daemons has each director's daemon, or nil while it is down.
	daemons [2]atomic.Pointer[lab.Process]

	mu    sync.Mutex
	polls []ambient.Poll
}

// measureAmbient runs the case on two new sites.
func measureAmbient(t *testing.T, program string, c ambientCase, stalls *stall.Monitor) ambientMeasurement {
	sites := newAmbientSites(t, program, c)
	var costs [2]ambientCost
	var meters [2]ambientMeter
	runOnBoth(t, sites, func(s *site) {
		i := slices.Index(sites[:], s)
		meters[i].site = s
		meters[i].startHealthyPair()
		costs[i] = meters[i].measure(c.event)
	})
	return ambientMeasurement{costs[0], costs[1], sites[1].readLease(), stalls.LongestBetween(meters[1].began, time.Now())}
}

func (m *ambientMeter) clock() time.Duration { return time.Since(m.began) }

// startHealthyPair returns when both directors have been healthy for a while, with the same clients.
func (m *ambientMeter) startHealthyPair() {
	m.site.connectRouter()
	m.site.startPair(callFromLAN)
	for i, d := range m.site.directors {
		m.daemons[i].Store(d.daemon)
	}
	var last []ambient.Answer
	deadline := time.Now().Add(patience)
	for looks := 0; looks < steadyLooks; looks++ {
		time.Sleep(lookInterval)
		now := m.askDirectors()
		if !areHealthy(now) || !slices.Equal(now, last) {
			looks = 0
		}
		if time.Now().After(deadline) {
			m.site.t.Fatalf("%v is not healthy before the event: %v", m.site.product, now)
		}
		last = now
	}
	if last[0].Buckets == last[1].Buckets {
		m.site.t.Fatalf("the polls of %v show no holder, so they would miss a move: %v", m.site.product, last)
	}
}

func areHealthy(answers []ambient.Answer) bool {
	return !slices.ContainsFunc(answers, func(a ambient.Answer) bool { return a.Level > 0 })
}

func (m *ambientMeter) measure(e ambient.Event) ambientCost {
	t := m.site.t
	var background sync.WaitGroup
	defer background.Wait()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	m.began = time.Now()
	for i, name := range [2]string{"c1", "c3"} {
		node := m.site.node(name)
		labtest.Must(t, m.pools[i].open(ctx, node, &background))
		// No event delays an answer by seconds, so a late one only shows that this process was starved.
		m.clients[i].replyTimeout = answerTimeout
		background.Go(func() {
			if err := m.clients[i].run(ctx, node, time.Now()); err != nil {
				t.Error(err)
			}
		})
	}
	background.Go(func() { m.keepPolling(ctx) })
	time.Sleep(3 * poolInterval)

	record, err := m.newAmbientSite().Run(ctx, e)
	labtest.Must(t, err)
	time.Sleep(afterRepair)
	deadline := time.Now().Add(quietPatience)
	for {
		c := m.readAmbientCost(record)
		if c.unrest == "" || time.Now().After(deadline) {
			return c
		}
		time.Sleep(pollInterval)
	}
}

// newAmbientSite describes the site to package ambient. d1 is the owner.
func (m *ambientMeter) newAmbientSite() *ambient.Site {
	s := m.site
	around := &ambient.Site{
		Lab: s.lab, Near: s.node("c1"), Router: s.node("c2"), Far: s.node("c3"), SecondLAN: secondLAN,
		Service: netip.AddrPortFrom(netip.MustParseAddr(vip), answerPort), Clock: m.clock, SetHabits: m.setHabits,
	}
	if s.lab.Topology.Clients > withRouter.Clients {
		around.Neighbor = s.node(neighborNode)
	}
	if s.witness != nil {
		around.RestartWitness = s.witness.restart
	}
	for i, d := range s.directors {
		// An event fails the test by itself.
		apply := func(e event) func() error {
			return func() error {
				e.apply(d)
				m.daemons[i].Store(d.daemon)
				return nil
			}
		}
		around.Directors = append(around.Directors, ambient.Director{
			Node: d.Node,
			// The daemon must not notice the end of the link, nor the clients that of the server.
			CutPower: apply(suspend.then(cutLink).then(cutPower)),
			Boot:     apply(boot.then(start)),
			Suspend:  apply(suspend),
			Resume:   apply(resume),
			Restart:  apply(event{"restart", m.restart}),
			AddPingNode: func(host netip.Addr) error {
				s.product.addPingNode(d, host)
				return nil
			},
			ReloadFirewall: apply(shellEvent("flush the ruleset of", "nft flush ruleset")),
			ReloadServer:   func() error { return d.server.reload() },
			SetLoad:        d.setLoad,
		})
	}
	return around
}

// restart keeps the polls from a daemon that is not up.
func (m *ambientMeter) restart(d *director) {
	m.daemons[d.index].Store(nil)
	stop.then(start).apply(d)
	if _, isSaru := m.site.product.(*saru); isSaru {
		awaitSaru(m.site.t, d.daemon)
	}
}

func (m *ambientMeter) setHabits(near, far ambient.Habit) {
	for i, habit := range [2]ambient.Habit{near, far} {
		m.clients[i].isPaused.Store(habit != ambient.Connects)
		m.pools[i].isPaused.Store(habit == ambient.IsSilent)
	}
}

func (m *ambientMeter) keepPolling(ctx context.Context) {
	for ; ctx.Err() == nil; time.Sleep(pollInterval) {
		poll := ambient.Poll{At: m.clock(), Answers: m.askDirectors()}
		m.mu.Lock()
		m.polls = append(m.polls, poll)
		m.mu.Unlock()
	}
}

// askDirectors gives keepalived, which has no verdict, level 0 and one bucket for its master.
func (m *ambientMeter) askDirectors() []ambient.Answer {
	answers := make([]ambient.Answer, len(m.daemons))
	_, isSaru := m.site.product.(*saru)
	for i, d := range m.site.directors {
		switch daemon := m.daemons[i].Load(); {
		case daemon == nil:
		case isSaru:
			answer := askSaru(m.site.t.Context(), daemon)
			// The event may have stopped the daemon meanwhile.
			if m.daemons[i].Load() == daemon {
				answers[i] = answer
			}
		case d.findLastRole() == "master":
			answers[i].Buckets[0] = 1
		}
	}
	return answers
}

func connectToSaru(daemon *lab.Process) *control.Client {
	return control.NewClient(fmt.Sprintf("/proc/%d/root/run/saru/saru.sock", daemon.Pid()))
}

// askSaru gives a daemon that does not answer level 2, as 'saru health' does.
func askSaru(ctx context.Context, daemon *lab.Process) ambient.Answer {
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	socket := connectToSaru(daemon)
	var status api.Status
	var report ownership.Report
	err := errors.Join(socket.Get(ctx, "/status", &status), socket.Get(ctx, "/ownership", &report))
	served, servedErr := hex.DecodeString(report.ServedBucketsHex)
	moving, movingErr := hex.DecodeString(report.MovingBucketsHex)
	if err := errors.Join(err, servedErr, movingErr); err != nil {
		return ambient.Answer{Level: int(api.ClientsUnserved), Reason: err.Error()}
	}
	health := status.Health()
	answer := ambient.Answer{Level: int(health.Level), Reason: health.Reason}
	copy(answer.Buckets[:], served)
	for i, bits := range moving {
		answer.Buckets[i] &^= bits
	}
	if spread := status.Share.Spread; spread != nil {
		// Each address counts as a bucket.
		answer.Buckets = [32]byte{}
		for i, a := range spread.Addresses {
			if a.Director == status.Node {
				answer.Buckets[i] = 1
			}
		}
	}
	return answer
}

func (m *ambientMeter) readAmbientCost(record ambient.Record) ambientCost {
	m.mu.Lock()
	polls := slices.Clone(m.polls)
	m.mu.Unlock()
	c := ambientCost{cost: m.readCost(), record: record, moves: ambient.FindMoves(polls)}
	for i := range m.clients {
		for _, at := range m.clients[i].listChanges() {
			c.changes[i] = append(c.changes[i], at.Sub(m.began).Round(requestInterval))
		}
	}
	c.falseAlarms = record.FindFalseAlarms(polls, slices.Concat(c.lost[:]...))
	for _, conn := range slices.Concat(m.pools[0].listConns(), m.pools[1].listConns()) {
		c.longestWait = max(c.longestWait, conn.longestWait)
		isItsDirector := func(role ambient.Role) bool { return m.site.directors[role].Name == conn.director }
		switch traits := record.Kind.Traits(); {
		case slices.ContainsFunc(traits.Kills, isItsDirector):
			// No program can keep the connections of a dead server.
		case traits.NeedsTrunk && isItsDirector(ambient.Standby):
			// The clients of a server that is cut off must move, which ends their connections.
		case conn.err != nil:
			c.ended = append(c.ended, fmt.Sprintf("on %s at %.2f s: %v", conn.director, conn.endedAt.Sub(m.began).Seconds(), conn.err))
		case time.Since(conn.answeredAt) > replyTimeout:
			c.ended = append(c.ended, fmt.Sprintf("on %s: no answer since %.2f s", conn.director, conn.answeredAt.Sub(m.began).Seconds()))
			c.unrest = "a connection gets no answer"
		}
	}
	if m.clock()-c.findEnd() < quietTime {
		c.unrest = "requests fail or scripts run"
	}
	for _, answer := range polls[len(polls)-1].Answers {
		if answer.Level > 0 {
			c.unrest = fmt.Sprintf("health is %d: %s", answer.Level, answer.Reason)
		}
	}
	return c
}
