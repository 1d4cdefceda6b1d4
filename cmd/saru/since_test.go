package main

import (
	"testing"
	"time"

	"saru/internal/config"
)

func TestSinceTakesAgesAndTimes(t *testing.T) {
	now := time.Date(2026, 3, 1, 8, 30, 0, 0, time.FixedZone("", 3600))
	for text, want := range map[string]string{
		"90m": "2026-03-01 07:00:00", "-1h": "2026-03-01 07:30:00", " 1h ago ": "2026-03-01 07:30:00", "2d": "2026-02-27 08:30:00",
		"today": "2026-03-01 00:00:00", "Yesterday": "2026-02-28 00:00:00", "3:00": "2026-03-01 03:00:00", "22:00:05": "2026-02-28 22:00:05",
		"2026-01-31": "2026-01-31 00:00:00", "2026-01-31 03:00": "2026-01-31 03:00:00", "2026-01-31 03:00:01.500": "2026-01-31 03:00:01",
		"2026-01-31T03:00:00Z": "2026-01-31 04:00:00",
	} {
		if got, err := parseSince(text, now); err != nil || got.In(now.Location()).Format(time.DateTime) != want {
			t.Errorf("%q gives %v, %v; want %s", text, got, err, want)
		}
	}
	for _, text := range []string{"12", "d", "--1h", "25:00", "last night"} {
		if got, err := parseSince(text, now); config.ExitStatus(err) != config.BadInputStatus {
			t.Errorf("%q gives %v, %v; want a refusal", text, got, err)
		}
	}
}
