package syncdtest

import (
	"context"
	"strings"
	"sync"
	"testing"

	"saru/internal/config"
	"saru/internal/task"
)

// Must ends the test if err is not nil.
func Must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// WantBad checks that err is bad input on one line that says text.
func WantBad(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || config.ExitStatus(err) != config.BadInputStatus || strings.Contains(err.Error(), "\n") || !strings.Contains(err.Error(), text) {
		t.Errorf("got %v, want one line of bad input that says %q", err, text)
	}
}

// WantLate is WantBad for what may come without the user, late at boot.
func WantLate(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || config.ExitStatus(err) != 1 || strings.Contains(err.Error(), "\n") || !strings.Contains(err.Error(), text) {
		t.Errorf("got %v, want one line that says %q, and exit status 1", err, text)
	}
}

// Background runs a task until the test ends or stop is called. An error fails the test.
func Background(t *testing.T, run task.Task) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- run.Run(ctx) }()
	stop = sync.OnceFunc(func() {
		cancel()
		if err := <-done; err != nil {
			t.Errorf("%v: %v", run, err)
		}
	})
	t.Cleanup(stop)
	return stop
}
