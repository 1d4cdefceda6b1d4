package local

import (
	"log/slog"
	"path/filepath"
	"testing"
	"time"

	"saru/internal/control"
	"saru/internal/eventlog"
	"saru/internal/limit"
	"saru/internal/saru/api"
	"saru/test/fixture/sarutest"
)

// A syncd counts as gone if it has answered before and stays away for longer than a restart.
func TestSyncdIsGoneOnlyAfterItHasAnswered(t *testing.T) {
	g := &SyncdGate{log: slog.New(slog.DiscardHandler), events: &eventlog.Log{}}
	now := time.Now()
	for i, c := range []struct {
		after time.Duration
		err   error
		lost  bool
	}{
		{time.Minute, control.ErrNotRunning, false},
		{time.Second, nil, false},
		{time.Second, control.ErrNotRunning, false},
		{syncdGoneAfter, control.ErrNotRunning, true},
		{time.Minute, control.ErrNotRunning, true},
		{time.Second, nil, false},
	} {
		now = now.Add(c.after)
		if got := g.updateGone(now, c.err); got != c.lost {
			t.Errorf("step %d: lost %v, want %v", i, got, c.lost)
		}
	}
	if some, _ := g.events.After(0, 10); len(some) != 2 || some[0].Text != api.SyncdGone || some[1].Text != "syncd answers again" {
		t.Errorf("events: %+v", some)
	}
}

// A lack of file descriptors in saru is no evidence that syncd has ended.
func TestLackOfDescriptorsIsNotTakenForMissingSyncd(t *testing.T) {
	g := NewSyncdGate(nil, nil, filepath.Join(t.TempDir(), "syncd.sock"), 0, nil)
	sarutest.WithoutDescriptors(t, func() {
		if _, err := g.poll(t.Context(), 0); !limit.IsExhausted(err) {
			t.Errorf("syncd: %v, want an error that says nothing of it", err)
		}
	})
	if _, err := g.poll(t.Context(), 0); err == nil || limit.IsExhausted(err) {
		t.Errorf("syncd is not there: %v, want an error that says so", err)
	}
}
