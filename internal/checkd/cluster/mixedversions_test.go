//go:build released

package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"testing"

	"saru/health"
	"saru/internal/base/task"
	"saru/internal/seal"
	"saru/test/lib/released"
	oldhealth "saru/test/lib/released/newest/health"
	oldchecker "saru/test/lib/released/newest/health/checker"
	oldcluster "saru/test/lib/released/newest/inner/checkd/cluster"
	oldsettings "saru/test/lib/released/newest/inner/checkd/settings"
)

// bindChecks gives the site's check an interface.
func (s *site) bindChecks(name string) {
	check := *s.config.Probes[0].Check
	check.Interface = name
	for _, p := range s.config.Probes {
		bound, err := check.ForTarget(p.Target, p.Service)
		must(s, err)
		*p = *bound
	}
}

func toReleasedConfig(c *health.Config) *oldhealth.Config {
	return released.Convert[*oldhealth.Config](c, new(oldhealth.Plain))
}

// releasedOnLoopback is the release's counterpart of onLoopback.
type releasedOnLoopback struct{ *oldchecker.Scheduler }

func (releasedOnLoopback) moveToListener(p *oldhealth.TargetCheck) *oldhealth.TargetCheck {
	moved := *p
	moved.Target = atListenerAddress(&health.TargetCheck{Target: p.Target}).Target
	return &moved
}

func (c releasedOnLoopback) RunNow(p *oldhealth.TargetCheck) { c.Scheduler.RunNow(c.moveToListener(p)) }

func (c releasedOnLoopback) Set(jobs []oldchecker.Job) {
	for i := range jobs {
		jobs[i].Probe = c.moveToListener(jobs[i].Probe)
	}
	c.Scheduler.Set(jobs)
}

// startReleased starts a director of the newest release, which has three connections to every server.
func (s *site) startReleased(c oldsettings.Cluster) (n *oldcluster.Node) {
	checks := oldchecker.NewScheduler(func(r oldchecker.Result) { n.ReportResult(r) })
	n, err := oldcluster.Open(s.Context(), oldcluster.Options{
		Log: slog.New(slog.DiscardHandler), Settings: c, Checker: releasedOnLoopback{checks},
		CountConns: func(context.Context, oldhealth.Selector) oldcluster.ConnCount {
			return oldcluster.ConnCount{Connections: 3}
		},
	})
	must(s, err)
	n.Configure(toReleasedConfig(&s.config), nil)
	ended := make(chan error, 1)
	go func() { ended <- errors.Join(task.Run(s.Context(), nil, n, checks), n.Close()) }()
	s.Cleanup(func() { must(s, <-ended) })
	return n
}

// A released director and one of today's share verdicts, orders, notes and their counts
// of connections in both directions, and agree on a reload.
func TestMixedVersions(t *testing.T) {
	s := newSite(t)
	s.bindChecks("lo")
	s.writeKeys(seal.NewKey())
	s.addDirectors(1)
	today, server := s.nodes[0], health.Selector{Server: s.config.Probes[1].Target}
	oldServer := oldhealth.Selector{Server: server.Server}
	// The drain comes before the other joins, so only repair brings it there.
	must(t, today.Drain(server))
	old := s.startReleased(oldsettings.Cluster{Listen: fmt.Sprint("127.0.9.2:", s.port), Peers: []string{"127.0.9.1"}, KeyFile: s.keyFile})
	s.await(today.tickFinished, "the peers", func() bool { return len(today.Status().Peers) == 1 && len(old.Status().Peers) == 1 })
	expect := func(weights ...uint32) {
		t.Helper()
		s.expectWeights(weights...)
		<-old.Ready()
		s.await(old.TableChanged(), fmt.Sprint(weights, " on the released director"), func() bool {
			return slices.EqualFunc(old.Table()[0].Rows, weights, func(r oldhealth.Row, w uint32) bool { return r.Weight == w })
		})
	}
	expect(1, 0)
	must(t, old.EnableServers(oldhealth.Selector{}))
	expect(1, 1)
	s.servers[0].Close()
	expect(0, 1)
	s.serve(0, atListenerAddress(s.config.Probes[0]).Target.String())
	expect(1, 1)
	must(t, old.ForceVerdict(oldServer, oldhealth.Down))
	expect(1, 0)
	must(t, today.ForceVerdict(server, health.Unknown))
	expect(1, 1)

	theirs, ours := today.CountConnsOnPeers(t.Context(), []health.Selector{server}), old.CountConnsOnPeers(t.Context(), []oldhealth.Selector{oldServer})
	if len(theirs) != 1 || theirs[0].Connections != 3 || len(ours) != 1 || ours[0].Connections != 7 {
		t.Errorf("the released director has the connections %+v, and sees %+v", theirs, ours)
	}
	old.SetNote("theirs", 1)
	today.SetNote("ours", 2)
	s.await(today.tickFinished, "the notes", func() bool { return today.Note("theirs").Count == 1 && old.Note("ours").Count == 2 })

	next := s.config
	next.Services = slices.Clone(next.Services)
	next.Services[0].Servers = slices.Clone(next.Services[0].Servers)
	next.Services[0].Servers[1].Weight = 5
	reloaded := make(chan struct{})
	oldNext := toReleasedConfig(&next)
	go func() { old.AgreeOnReload(t.Context(), oldNext); old.Configure(oldNext, nil); close(reloaded) }()
	s.await(today.ConfigRereadRequests(), "the released director's proposal", func() bool { return today.IsProposedByPeer(&next) })
	today.AgreeOnReload(t.Context(), &next)
	today.Configure(&next, nil)
	<-reloaded
	expect(1, 5)

	for _, dropped := range []map[string]uint64{old.Status().DropsByReason, today.Status().DropsByReason} {
		if dropped["version"]+dropped["malformed"]+dropped["forged"]+dropped["unknown_key"]+dropped["bad_record"] > 0 {
			t.Errorf("dropped: %v", dropped)
		}
	}
}
