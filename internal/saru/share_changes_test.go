package saru

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"saru/internal/daemon/eventlog"
	"saru/internal/saru/settings"
	"saru/internal/saru/verdict/changes"
)

// A director that has returned may have to wait for minutes until it gets clients.
func TestLateMoveIsLoggedOnce(t *testing.T) {
	for _, delay := range []time.Duration{time.Minute, 3 * time.Minute, time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			var log strings.Builder
			rs := &runningShare{log: slog.New(slog.NewTextHandler(&log, nil)), live: settings.NewLive(&settings.Share{NodeName: "d1"}, nil)}
			rs.clusterOfEvents.Store(&changes.Cluster{Shares: []changes.Share{{ID: 1, TotalBuckets: 256, VIPs: []string{"10.9.0.100"}}}})
			ctx, stop := context.WithCancel(t.Context())
			ended := make(chan error)
			go func() { ended <- rs.logChanges(ctx) }()

			rs.events.Add(eventlog.Event{Kind: "state", Node: "d2", OldValue: "unreachable", NewValue: "ready"})
			time.Sleep(delay)
			rs.events.Add(eventlog.Event{Kind: "moved", FromNode: "d1", ToNode: "d2", Code: eventlog.CodeTakesPart, BucketCount: 256})
			time.Sleep(10 * time.Second)
			synctest.Wait()
			wasPrompt := strings.Contains(log.String(), "10.9.0.100")
			// These notes push the two events out of the log, one after the other.
			for i := range eventlog.MaxEvents {
				if i >= eventlog.MaxEvents-3 {
					time.Sleep(90 * time.Second)
				}
				rs.events.Note(eventlog.KindSettings, "reloaded")
			}
			stop()
			if err := <-ended; err != nil {
				t.Error(err)
			}
			if !wasPrompt || strings.Count(log.String(), "10.9.0.100") != 1 {
				t.Errorf("after a move that came %v late, the log is:\n%s", delay, &log)
			}
		})
	}
}
