package main

import (
	"strconv"
	"strings"
	"time"

	"saru/internal/config"
)

// parseSince parses the flag --since, in the forms that people know from journalctl and docker.
// It returns the zero time for an empty text.
func parseSince(text string, now time.Time) (time.Time, error) {
	text = strings.TrimSpace(text)
	year, month, day := now.Date()
	switch strings.ToLower(text) {
	case "":
		return time.Time{}, nil
	case "today":
		return time.Date(year, month, day, 0, 0, 0, 0, now.Location()), nil
	case "yesterday":
		return time.Date(year, month, day-1, 0, 0, 0, 0, now.Location()), nil
	}
	if age, ok := parseAge(text); ok {
		return now.Add(-age), nil
	}
	for _, layout := range []string{time.RFC3339, time.DateTime, "2006-01-02 15:04", time.DateOnly} {
		if t, err := time.ParseInLocation(layout, text, now.Location()); err == nil {
			return t, nil
		}
	}
	for _, layout := range []string{time.TimeOnly, "15:04"} {
		if clock, err := time.Parse(layout, text); err == nil {
			t := time.Date(year, month, day, clock.Hour(), clock.Minute(), clock.Second(), 0, now.Location())
			// In the morning, 22:00 is last night's.
			if t.After(now) {
				t = t.AddDate(0, 0, -1)
			}
			return t, nil
		}
	}
	return time.Time{}, config.Invalidf("--since %q: use an age such as 30m, 12h or 2d, a time such as 03:00 or \"2026-01-31 03:00\", today or yesterday", text)
}

// parseAge accepts a duration such as "12h", "-12h", "12h ago" or "2d".
func parseAge(text string) (_ time.Duration, ok bool) {
	text = strings.TrimPrefix(strings.TrimSuffix(text, " ago"), "-")
	if count, isInDays := strings.CutSuffix(text, "d"); isInDays {
		days, err := strconv.ParseUint(count, 10, 16)
		return time.Duration(days) * 24 * time.Hour, err == nil
	}
	age, err := time.ParseDuration(text)
	return age, err == nil && age >= 0
}
