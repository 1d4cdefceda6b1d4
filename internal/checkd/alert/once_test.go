package alert

import (
	"net/netip"
	"testing"
	"time"

	"saru/health"
	"saru/internal/checkd/cluster/core"
	"saru/internal/checkd/settings"
)

// Three directors look at the same moment, and the lower ranks have the quicker mailers.
func TestNoAlertGoesOutTwice(t *testing.T) {
	rule := settings.AlertRule{Events: []string{"down", "up"}, RepeatInterval: 90 * time.Second}
	up, down, drained := health.Assume(health.Up), health.Assume(health.Down), &health.State{Drains: map[health.Selector]bool{{}: true}}
	for name, c := range map[string]struct {
		servers, seconds int
		// ruleFrom is the second of the reload that adds the rule.
		ruleFrom int
		state    func(director, second int) *health.State
		want     int
	}{
		"more mails than fit into the takeover time": {servers: 11 * maxAlertsPerBatch, seconds: 13, want: 11 * maxAlertsPerBatch},
		"a new rule for an old outage":               {servers: 1, seconds: 80, ruleFrom: 40, want: 1},
		"a reminder that a drain put off": {servers: 1, seconds: 200, want: 2, state: func(_, second int) *health.State {
			if second > 5 && second < 150 {
				return drained
			}
			return down
		}},
		"directors that disagree speak once each": {servers: 1, seconds: 80, want: 3, state: func(director, second int) *health.State {
			if director == 1 && second > 5 {
				return up
			}
			return down
		}},
	} {
		var now time.Time
		var directors [3]schedule
		set, notes, got := newSettings(c.servers, rule), map[string]core.SharedNote{}, 0
		for i := range directors {
			directors[i].notes = fakeNotes{notes, &now, i}
			directors[i].configure(newSettings(c.servers))
		}
		for second := range c.seconds {
			now = time.Unix(int64(second), 0)
			var batches [len(directors)][]alert
			for i := range directors {
				d, state := &directors[i], down
				if second == c.ruleFrom {
					d.configure(set)
				}
				if c.state != nil {
					state = c.state(i, second)
				}
				if c.state != nil || second == 0 {
					d.observeTable(set.Table(state, now), now)
				}
				for _, batch := range d.takeDueBatches(now) {
					batches[i] = batch
				}
			}
			for i, batch := range batches {
				for _, a := range batch {
					directors[i].markSent(&a, now)
					a.queue.isDelivering, a.queue.pausedUntil = false, now.Add(time.Duration(1+i)*pauseBetweenMails)
					got++
				}
			}
		}
		if got != c.want {
			t.Errorf("%s: %d alerts, want %d", name, got, c.want)
		}
	}
}

// The server at 127.0.0.1 is another machine on each director, so no director can speak for another.
func TestEachDirectorReportsItsOwnLoopbackServer(t *testing.T) {
	set, notes, now := newSettings(1, settings.AlertRule{Events: []string{"down", "up"}}), map[string]core.SharedNote{}, time.Unix(1, 0)
	set.Services[0].Servers[0].Probes = []*health.TargetCheck{{Target: netip.MustParseAddrPort("127.0.0.1:80")}}
	for rank, status := range []health.Status{health.Down, health.Up, health.Down} {
		d := schedule{notes: fakeNotes{notes, &now, rank}}
		d.configure(set)
		d.observeTable(set.Table(health.Assume(status), now), now)
		sent := 0
		for _, batch := range d.takeDueBatches(now) {
			d.markSent(&batch[0], now)
			sent += len(batch)
		}
		if (sent == 1) != (status == health.Down) {
			t.Errorf("director %d finds its server %v, and sends %d alerts", rank, status, sent)
		}
	}
}
