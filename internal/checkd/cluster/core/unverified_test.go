package core

import (
	"net/netip"
	"strings"
	"testing"

	"saru/health"
)

func (w *world) expectLastingWeights(weights string) {
	w.Helper()
	w.expectWeights(10*second, weights)
	w.forbidOtherWeights(weights, w.directors...)
	w.run(30 * second)
	w.onTable = nil
}

func (w *world) loseAuthority() {
	for _, d := range w.directors {
		d.cannotVerify = true
	}
	w.run(3 * second)
}

func (w *world) restartServer(a netip.AddrPort) {
	w.dead[a] = true
	w.run(10 * second)
	w.dead[a] = false
}

func (w *world) rebootAll(file *health.Config) {
	for _, d := range w.directors {
		d.stop()
		d.config, d.kernel = file, nil
	}
	for _, d := range w.directors {
		w.start(d)
	}
}

func TestUnverifiedDirectorFollowsOneThatHasAnAnswer(t *testing.T) {
	for _, restartsFirst := range []bool{false, true} {
		forEachClusterSize(t, farm(1, 3), []int{2, 3}, func(w *world) {
			w.loseAuthority()
			first := w.directors[0]
			first.cannotVerify = false
			if restartsFirst {
				w.restartServer(server(0, 0))
			}
			w.replicas = []netip.AddrPort{server(0, 0)}
			w.expectLastingWeights("[0 1 1]")
			if st := first.Status(); st.UnreachableServersProblem+st.LocalFailuresProblem != "" {
				w.Errorf("%+v", st)
			}
			first.stop()
			w.expectLastingWeights("[0 1 1]")
		})
	}
}

func TestUnverifiedDirectorOutvotesOneThatCannotReachTheServer(t *testing.T) {
	w := newWorld(t, 1, 2, farm(1, 3))
	w.loseAuthority()
	w.directors[0].misses = onlyServer(server(0, 0))
	w.forbidOtherWeights("[1 1 1]", w.directors[1])
	w.expectWeightsOfEach(10*second, "[0 1 1]", "[1 1 1]")
}

func TestUnverifiedServerReturnsOnlyIfItWasInUse(t *testing.T) {
	forEachClusterSize(t, farm(1, 3), []int{1, 2, 3}, func(w *world) {
		w.replicas = []netip.AddrPort{server(0, 0)}
		w.expectWeights(10*second, "[0 1 1]")
		w.loseAuthority()
		w.restartServer(server(0, 0))
		w.restartServer(server(0, 1))
		w.expectLastingWeights("[0 1 1]")
		d := w.directors[0]
		if problem := d.CheckingProblem(w.clock(d)); !strings.Contains(problem, "10.0.0.1 stays out because it cannot be verified") {
			w.Error(problem)
		}
		w.giveOrder(d, forceUp, health.Selector{Server: server(0, 0)})
		w.run(5 * second)
		w.giveOrder(d, (*Core).EnableServers, health.Selector{})
		w.expectLastingWeights("[1 1 1]")
	})
}

func TestUnverifiedServersServeWhileNoOtherDoes(t *testing.T) {
	file := farm(1, 3)
	file.Services[0].Fallback = &health.Real{Addr: server(0, 9), Weight: 1}
	forEachClusterSize(t, file, []int{2, 3}, func(w *world) {
		w.replicas = []netip.AddrPort{server(0, 0), server(0, 1)}
		w.run(10 * second)
		w.loseAuthority()
		w.dead[server(0, 2)] = true
		w.expectLastingWeights("[1 1 0 0]")
		w.dead[server(0, 2)] = false
		w.expectLastingWeights("[0 0 1 0]")
	})
}

func TestUnverifiedServerThatStartsAfterTheDirectorsIsUsed(t *testing.T) {
	forEachClusterSize(t, farm(1, 2), []int{1, 2}, func(w *world) {
		w.loseAuthority()
		w.rebootAll(farm(1, 2))
		w.restartServer(server(0, 0))
		w.expectLastingWeights("[1 1]")
	})
}

func TestUnverifiedServerGetsItsRaisedWeight(t *testing.T) {
	file := farm(1, 2)
	file.Services[0].Servers[0].Weight = 0
	w := newWorld(t, 1, 1, file)
	w.loseAuthority()
	d := w.directors[0]
	d.stop()
	w.start(d)
	w.expectLastingWeights("[0 1]")
	d.config = farm(1, 2)
	w.configure(d)
	w.expectLastingWeights("[1 1]")
}

func TestUnverifiedRunIsNoFirstPassOfAQuery(t *testing.T) {
	file := rewriteConfig(farm(1, 2), func(_ *netip.AddrPort, c *health.Check) {
		c.Kind, c.Protocol = "pgsql", &health.SQL{User: "ann", Query: "SELECT 1 WHERE NOT pg_is_in_recovery()"}
	})
	w := newWorld(t, 1, 1, file)
	w.loseAuthority()
	w.rebootAll(file)
	w.expectLastingWeights("[1 1]")
	d := w.directors[0]
	d.ReportResult(&CheckResult{CheckID: file.Probes[1].ID, Status: health.Up, IsServerVerified: true}, w.clock(d))
	w.expectLastingWeights("[0 1]")
}
