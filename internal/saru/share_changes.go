package saru

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"time"

	"saru/internal/base/printable"
	"saru/internal/base/task"
	"saru/internal/daemon/eventlog"
	"saru/internal/saru/settings"
	"saru/internal/saru/verdict/changes"
)

const (
	// maxChangeAge is for how long a change is news after its last step. An older one may only be the
	// rest of one whose first events have dropped out.
	maxChangeAge = 2 * time.Minute
	// changeLogInterval bounds the work that a stream of events causes.
	changeLogInterval = time.Second
)

// logChanges logs the sentences of 'saru events' until ctx ends, so that they outlive the daemon.
func (rs *runningShare) logChanges(ctx context.Context) error {
	var follower changes.Follower
	// A follower would take its first summary for a complete one.
	follower.Next(nil, time.Now())
	for isRunning := true; isRunning; {
		events, nextEventAdded := rs.events.EventsAfter(0, eventlog.MaxEvents)
		rs.logSettledChanges(follower.Next(rs.summarizeEvents(events), time.Now()))
		isRunning = (follower.IsHoldingBack() || task.Await(ctx, nextEventAdded)) && task.Pause(ctx, changeLogInterval)
	}
	events, _ := rs.events.EventsAfter(0, eventlog.MaxEvents)
	rs.logSettledChanges(follower.Flush(rs.summarizeEvents(events)))
	return nil
}

func (rs *runningShare) summarizeEvents(events []eventlog.Event) []changes.Change {
	cluster := rs.clusterOfEvents.Load()
	if cluster == nil {
		return nil
	}
	own := make([]changes.Event, len(events))
	for i, e := range events {
		own[i] = changes.Event{Director: rs.live.Start.NodeName, Event: e}
	}
	return changes.Summarize(own, *cluster)
}

func (rs *runningShare) logSettledChanges(settled []changes.Change) {
	for _, c := range settled {
		// The part that adds a note logs it too.
		if c.IsNote || time.Since(c.LastStepAt) > maxChangeAge {
			continue
		}
		level := slog.LevelInfo
		if c.IsTrouble {
			level = slog.LevelWarn
		}
		rs.log.Log(context.Background(), level, c.Text, "kind", "change", "began", c.Time.Local().Format("15:04:05.000"), "address", rs.describeVIPs())
	}
}

// describeVIPs names the share for the log.
func (rs *runningShare) describeVIPs() string {
	return cmp.Or(printable.JoinAbbreviated(settings.VIPTexts(rs.live.Load().VIPs)), fmt.Sprint("share ", rs.live.Start.ID))
}
