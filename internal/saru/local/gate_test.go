package local

import (
	"context"
	"log/slog"
	"net/http"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"saru/internal/control"
	"saru/internal/eventlog"
	"saru/internal/limit"
	"saru/internal/saru/api"
	"saru/internal/saru/fault"
	"saru/test/fixture/sarutest"
)

// A syncd counts as gone if it has answered before and stays away for longer than a restart.
func TestSyncdIsReportedGoneOnlyIfItAnsweredBefore(t *testing.T) {
	g := &SyncdMonitor{log: slog.New(slog.DiscardHandler), events: &eventlog.Log{}}
	now := time.Now()
	for i, c := range []struct {
		after time.Duration
		err   error
		lost  bool
	}{
		{time.Minute, control.ErrNotRunning, false},
		{time.Second, nil, false},
		{time.Second, control.ErrNotRunning, false},
		{syncdSilenceTimeout, control.ErrNotRunning, true},
		{time.Minute, control.ErrNotRunning, true},
		{time.Second, nil, false},
	} {
		now = now.Add(c.after)
		if got := g.updateIsSyncdGone(now, c.err); got != c.lost {
			t.Errorf("step %d: lost %v, want %v", i, got, c.lost)
		}
	}
	if some, _ := g.events.EventsAfter(0, 10); len(some) != 2 || some[0].Text != api.SyncdGoneMessage || some[1].Text != "syncd answers again" {
		t.Errorf("events: %+v", some)
	}
}

// A lack of file descriptors in saru is no evidence that syncd has ended.
func TestFileDescriptorShortageIsNotMistakenForMissingSyncd(t *testing.T) {
	g := NewSyncdMonitor(nil, nil, filepath.Join(t.TempDir(), "syncd.sock"), 0, nil)
	sarutest.WithoutDescriptors(t, func() {
		if _, err := g.poll(t.Context(), 0); !limit.IsResourceExhausted(err) {
			t.Errorf("syncd: %v, want an error that says nothing of it", err)
		}
	})
	if _, err := g.poll(t.Context(), 0); err == nil || limit.IsResourceExhausted(err) {
		t.Errorf("syncd is not there: %v, want an error that says so", err)
	}
}

func TestSyncdStateBecomesFaults(t *testing.T) {
	var answer atomic.Value
	socket := filepath.Join(t.TempDir(), "syncd.sock")
	var table fault.Table
	g := NewSyncdMonitor(nil, nil, socket, time.Minute, func(_ context.Context, f fault.Fault) { table.Set(time.Time{}, f) })
	var previous syncdState
	expect := func(uptime time.Duration, want fault.Fitness, status string) {
		t.Helper()
		state, _ := g.poll(t.Context(), uptime)
		g.publishState(t.Context(), previous, state)
		previous = state
		table.Tick(time.Time{})
		if got := table.Fitness(); got != want || !strings.HasPrefix(g.Status(), status) || len(table.Warnings()) > 0 {
			t.Errorf("after %v: %+v and %q, want %+v and %q", uptime, got, g.Status(), want, status)
		}
	}
	expect(0, fault.Fitness{JoinRule: fault.JoinIfAlone}, "no syncd answers")
	expect(time.Minute, fault.Fitness{}, "no syncd answers")

	server, err := control.Listen("syncd", socket, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		control.WriteJSON(w, answer.Load())
	}))
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan error)
	go func() { done <- server.Run(t.Context()) }()
	t.Cleanup(func() { <-done })
	<-server.Ready()
	answer.Store(map[string]any{})
	expect(0, fault.Fitness{JoinRule: fault.JoinNever}, "syncd is not synced yet")
	expect(coldStartSyncWait, fault.Fitness{JoinRule: fault.JoinIfAlone}, "syncd is not synced yet")
	answer.Store(map[string]any{"synced": true, "degraded": "capture"})
	expect(0, fault.Fitness{DegradedReason: "syncd: capture"}, "synced, and degraded: capture")
	answer.Store(map[string]any{"synced": true})
	expect(0, fault.Fitness{}, "synced")
}
