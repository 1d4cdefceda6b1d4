package core

import (
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"saru/health"
)

// These tests are about what holds for one director alone: its loopback address, its path to a
// server, and its own source address.

// rewriteConfig returns a copy of a configuration with other addresses or checks.
func rewriteConfig(file *health.Config, change func(*netip.AddrPort, *health.Check)) *health.Config {
	c := &health.Config{Services: slices.Clone(file.Services)}
	for i := range c.Services {
		s := &c.Services[i]
		s.Servers = slices.Clone(s.Servers)
		for j := range s.Servers {
			server := &s.Servers[j]
			server.Probes = slices.Clone(server.Probes)
			for k, p := range server.Probes {
				check := *p.Check
				change(&server.Addr, &check)
				server.Probes[k], _ = check.ForTarget(server.Addr, s.ID)
			}
			c.Probes = append(c.Probes, server.Probes...)
		}
	}
	return c
}

var loopback = netip.MustParseAddrPort("127.0.0.1:80")

// loopbackFarm returns a service whose second server is each director itself.
func loopbackFarm(more ...*health.Check) *health.Config {
	return rewriteConfig(farm(1, 2, more...), func(a *netip.AddrPort, _ *health.Check) {
		if *a == server(0, 1) {
			*a = loopback
		}
	})
}

// giveOwnSources restarts all directors with checks from their own addresses.
func (w *world) giveOwnSources() {
	for _, d := range w.directors {
		d.stop()
		d.config = rewriteConfig(d.config, func(_ *netip.AddrPort, c *health.Check) { c.Source, c.Interface = d.addr.Addr(), d.addr.String() })
		w.start(d)
	}
	w.run(3 * second)
}

func (w *world) expectWeightsOfEach(limit time.Duration, weights ...string) {
	w.Helper()
	w.runUntil(limit, strings.Join(weights, " "), func() bool { return slices.Equal(w.allWeights(), weights) })
}

func TestEachDirectorHasItsOwnVerdictOnALoopbackServer(t *testing.T) {
	for dead, want := range [][]string{1: {"[1 0]", "[1 1]", "[1 1]"}, 2: {"[1 0]", "[1 0]", "[1 1]"}} {
		if want == nil {
			continue
		}
		w := newWorld(t, 1, 3, loopbackFarm())
		for _, d := range w.directors[:dead] {
			d.misses = onlyServer(loopback)
		}
		w.forbidOtherWeights("[1 1]", w.directors[dead:]...)
		w.expectWeightsOfEach(5*second, want...)
		first := w.directors[0]
		w.deliverInput(first, func(time.Time) { w.configure(first) })
		w.run(30 * second)
		w.expectWeightsOfEach(0, want...)
		if st := first.Status(); st.UnreachableServersProblem+st.LocalFailuresProblem != "" || first.CheckStatus(first.config.Probes[1].ID).Cause != "timeout" {
			t.Errorf("%+v", st)
		}
		first.misses = nil
		w.runUntil(4*second, "back", func() bool { return first.weights() == "[1 1]" })
	}
}

func TestEachDirectorReadsItsOwnLoopbackAgent(t *testing.T) {
	w := newWorld(t, 1, 2, loopbackFarm(agentCheck))
	for _, d := range w.directors {
		say := func(line string) {
			w.deliverInput(d, func(now time.Time) {
				d.ReportResult(&CheckResult{CheckID: d.config.Probes[3].ID, Status: health.Up, Output: line}, now)
			})
			w.run(second)
		}
		if say("drain"); d.weights() != "[1 0]" || !slices.Contains(w.allWeights(), "[1 1]") {
			t.Errorf("the agent of %s drains, and the weights are %v", d.Name, w.allWeights())
		}
		say("ready")
	}
}

func TestServerFailingOnOneDirectorIsReportedAndAvoidedThere(t *testing.T) {
	forEachClusterSize(t, farm(1, 3), []int{2, 3, 16}, func(w *world) {
		d := w.directors[0]
		d.misses = onlyServer(server(0, 0))
		w.forbidOtherWeights("[1 1 1]", w.directors[1:]...)
		w.runUntil(7*second, "avoided", func() bool { return d.weights() == "[0 1 1]" })
		for range 30 {
			if w.run(second); d.weights() != "[0 1 1]" || d.kernel[0].Rows[0].Absent || d.unreachableServersProblem != "" {
				w.Fatalf("at %v the rows are %v; blind: %q", w.now, d.kernel[0].Rows, d.unreachableServersProblem)
			}
		}
		if trouble := d.CheckingProblem(w.clock(d)); !strings.Contains(trouble, "10.0.0.1: timeout") || d.Status().LocalFailuresProblem != trouble {
			w.Errorf("the trouble is %q, and the status %+v", trouble, d.Status())
		}
		d.misses = nil
		w.expectWeights(3500*time.Millisecond, "[1 1 1]")
		if trouble := d.CheckingProblem(w.clock(d)); trouble != "" {
			w.Error(trouble)
		}
	})
}

func TestServerFailingOnOneDirectorKeepsItsWeightIfAvoidingItIsUnsafe(t *testing.T) {
	for name, change := range map[string]func(*health.Service){
		"sh":                 func(s *health.Service) { s.Scheduler = "sh" },
		"mh":                 func(s *health.Service) { s.Scheduler, s.Flags = "mh", health.Flag1 },
		"fo":                 func(s *health.Service) { s.Scheduler = "fo" },
		"the last server":    func(s *health.Service) { s.Servers[1].Weight = 0 },
		"most of the weight": func(s *health.Service) { s.Servers[0].Weight = 2 },
	} {
		file := farm(1, 2)
		change(&file.Services[0])
		w := newWorld(t, 1, 2, file)
		d := w.directors[0]
		w.forbidOtherWeights(d.weights(), w.directors...)
		d.misses = onlyServer(server(0, 0))
		if w.run(20 * second); d.Status().LocalFailuresProblem == "" {
			t.Errorf("%s: nothing is reported", name)
		}
	}
}

func TestServerFailingOnOneDirectorReturnsWhenNeededOrForcedUp(t *testing.T) {
	w := newWorld(t, 1, 2, farm(1, 2))
	d := w.directors[0]
	d.misses = onlyServer(server(0, 0))
	w.expectWeightsOfEach(7*second, "[0 1]", "[1 1]")
	w.giveOrder(d, (*Core).Drain, health.Selector{Server: server(0, 1)})
	w.expectWeights(second, "[1 0]")
	w.giveOrder(d, (*Core).EnableServers, health.Selector{})
	w.expectWeightsOfEach(second, "[0 1]", "[1 1]")
	w.giveOrder(d, forceUp, health.Selector{Server: server(0, 0)})
	w.expectWeights(second, "[1 1]")
}

func TestDirectorsWithDifferentSourceAddressesShareVerdicts(t *testing.T) {
	w := newWorld(t, 1, 2, farm(1, 1))
	w.giveOwnSources()
	w.dead[server(0, 0)] = true
	// One director alone would keep the last server, so this shows a shared verdict.
	w.expectWeights(4*second, "[0]")
	if p := w.directors[0].Status().Peers[0]; p.HasOtherConfig {
		t.Errorf("%+v", p)
	}
}

func TestChecksOverDifferentInterfacesHaveSeparateVerdicts(t *testing.T) {
	first, second := *connectCheck, *connectCheck
	first.Interface, second.Interface = "eth1", "eth2"
	file := farm(1, 1, &first, &second)
	if w := newWorld(t, 1, 1, file); len(w.directors[0].store.records) != 3 {
		t.Errorf("three checks have %d verdicts", len(w.directors[0].store.records))
	}
}

// The third director stands for one of version 0.2.0, which sends nothing but heartbeats here.
func TestVerdictsSurviveSwitchToCheckIDsOfOlderReleaseAndBack(t *testing.T) {
	file := rewriteConfig(farm(1, 3, agentCheck), func(_ *netip.AddrPort, c *health.Check) { c.Interface = "eth1" })
	w := newWorld(t, 1, 3, file)
	old := w.directors[2]
	w.dead[server(0, 0)], w.output = true, "maxconn:9"
	w.expectWeights(4*second, "[0 1 1]")
	old.frozen, w.output = true, ""
	w.forbidOtherWeights("[0 1 1]", w.directors[:2]...)
	expectDigest := func(digest uint64) {
		t.Helper()
		for _, d := range w.directors[:2] {
			if d.self.Config != digest || len(d.store.records) != 5 || d.store.pageChecksums != w.directors[0].store.pageChecksums {
				t.Fatalf("%s has the digest %x, want %x, and %d records", d.Name, d.self.Config, digest, len(d.store.records))
			}
		}
	}
	for _, d := range w.directors[:2] {
		header := Header{Sent: Stamp{Run: 2}, Echo: d.buildHeader(Stamp{}, w.clock(d)).Sent}
		w.deliverInput(d, func(now time.Time) {
			d.Receive(old.addr, (&Heartbeat{Config: ConfigDigest(file)}).Append(header.Append(nil)), now)
		})
	}
	w.run(second)
	expectDigest(ConfigDigest(file))
	w.run(3 * second)
	expectDigest(ConfigDigest(farm(1, 3, agentCheck)))
}
