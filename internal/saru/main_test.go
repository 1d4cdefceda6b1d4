package saru

import (
	"log/slog"
	"testing"

	"go.uber.org/goleak"

	"saru/internal/saru/settings"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// newTestProcess returns a process with the given shares that logs nothing and has nothing open.
func newTestProcess(shares ...*settings.Share) *process {
	return newProcess(&settings.Config{Shares: shares}, testOptions())
}

func testOptions() Options {
	return Options{Log: slog.New(slog.DiscardHandler), LogLevel: new(slog.LevelVar)}
}
