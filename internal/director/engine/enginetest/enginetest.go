package enginetest

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"time"

	"saru/internal/director/directortest"
	"saru/internal/director/engine"
	"saru/internal/director/journal"
	"saru/internal/director/settings"
	"saru/internal/director/syncdlink"
	"saru/internal/task"
)

// Start runs the engine of a cluster of one until the test ends.
func Start(t *testing.T) *engine.Engine {
	t.Helper()
	s := &settings.Share{Cluster: "test", Node: "a", Keys: directortest.Keys(t), Weight: 100, ID: 1, Buckets: 256, Lease: time.Second}
	e, err := engine.New(context.Background(), engine.Config{Log: slog.New(slog.DiscardHandler), Events: &journal.Log{}, Settings: s, Filter: &directortest.NoKernel{}})
	if err != nil {
		t.Fatal(err)
	}
	e.SetSyncd(t.Context(), syncdlink.State{Full: true, Cold: true})
	done := make(chan error, 1)
	go func() { done <- task.Run(t.Context(), func() {}, append(e.Helpers(), e)...) }()
	t.Cleanup(func() {
		if err := errors.Join(<-done, e.Close()); err != nil {
			t.Error(err)
		}
	})
	return e
}
