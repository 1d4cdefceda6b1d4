package services

import (
	"context"
	"io"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// The guard and the withheld addresses follow these readings, so only a large table may slow them.
func TestOneSlowReadingOfRoutedServicesDoesNotDelayTheNext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const fast, slow = time.Millisecond, 300 * time.Millisecond
		durations := []time.Duration{slow, fast, slow, slow, fast}
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		var pauses []time.Duration
		endedAt := time.Now()
		read := func() ([]RoutedService, error) {
			pauses = append(pauses, time.Since(endedAt))
			time.Sleep(durations[len(pauses)-1])
			endedAt = time.Now()
			if len(pauses) == len(durations) {
				cancel()
			}
			return nil, io.EOF
		}
		err := watchRoutedRules(ctx, slog.New(slog.DiscardHandler), read, nil, nil, nil)
		const usual = 2 * ReadInterval
		if want := []time.Duration{0, usual, usual, usual, time.Minute}; err != nil || !slices.Equal(pauses, want) {
			t.Errorf("the pauses are %v, want %v: %v", pauses, want, err)
		}
	})
}
