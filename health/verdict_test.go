package health

import (
	"testing"
	"time"
)

func at(second int) time.Time { return time.Unix(1e9+int64(second), 0) }

func TestTrackerAppliesFallRiseAndDamping(t *testing.T) {
	for _, tc := range []struct {
		name       string
		fall, rise int
		damping    time.Duration
		// results and want have one letter for each second.
		results, want string
	}{
		{"first pass", 3, 2, 0, "--+", "??U"},
		{"dead from the start", 3, 2, 0, "---++", "??ddU"},
		{"only runs count", 3, 2, 0, "+--+---+-++", "UUUUUUddddU"},
		{"no damping", 1, 1, 0, "+-+-+-+", "UdUdUdU"},
		{"hold doubles to its limit", 1, 1, 5 * time.Second, "+-+-+++-+++++-++++++", "UdUdddUdddddUddddddU"},
		{"a flapping server stays out", 1, 1, time.Minute, "+-+-++-++-++-", "UdUdddddddddd"},
		{"a stable server is forgiven", 1, 1, 3 * time.Second, "+-+-+++++-+", "UdUdddUUUdU"},
	} {
		c := &Check{Interval: time.Second, Fall: tc.fall, Rise: tc.rise, Damping: tc.damping}
		var tracker Tracker
		var got []byte
		for i, result := range tc.results {
			old := tracker.Verdict()
			if changed := tracker.Record(c, result == '+', at(i)); changed != (tracker.Verdict() != old) {
				t.Errorf("%s: result %d: changed = %v", tc.name, i, changed)
			}
			got = append(got, "?Ud"[tracker.Verdict().Status])
		}
		if string(got) != tc.want {
			t.Errorf("%s: %s gives %s, want %s", tc.name, tc.results, got, tc.want)
		}
	}
}
