package saru

import (
	"cmp"
	"log/slog"
	"testing"

	"go.uber.org/goleak"

	"saru/internal/saru/settings"
	"saru/internal/seal"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// newTestProcess returns a process with the given shares that logs nothing and has nothing open.
func newTestProcess(shares ...*settings.Share) *process {
	keys, err := seal.ParseKeyring([]byte(seal.NewKey()))
	if err != nil {
		panic(err)
	}
	shares[0].Keys = cmp.Or(shares[0].Keys, keys)
	return newProcess(&settings.Config{Shares: shares}, testOptions())
}

func testOptions() Options {
	return Options{Log: slog.New(slog.DiscardHandler), LogLevel: new(slog.LevelVar)}
}
