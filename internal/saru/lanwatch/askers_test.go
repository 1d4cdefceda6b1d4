package lanwatch

import (
	"net/netip"
	"testing"
	"time"
)

func TestOnlyHostThatStopsAtOwnMACCountsAgainstFlooding(t *testing.T) {
	host := asker{vip: netip.MustParseAddr("10.9.0.100")}
	for name, c := range map[string]struct {
		// series has the most requests of each series.
		series               []int
		pause                time.Duration
		stopsAtOwnMAC, found bool
	}{
		"behind a filter":     {[]int{3, 3}, time.Second, true, true},
		"slower retries":      {[]int{9, 9}, 2 * time.Second, true, true},
		"ordinary":            {[]int{1, 1, 1}, time.Second, true, false},
		"reboots, and a loss": {[]int{3, 1, 3, 1, 2}, time.Second, true, false},
		"scanner of two":      {[]int{2, 2, 2, 2}, time.Second, false, false},
		"scanner of three":    {[]int{3, 3, 3, 3}, time.Second, false, false},
		"lasting scanner":     {[]int{600, 600}, time.Second, false, false},
		"bursts":              {[]int{3, 2}, time.Millisecond, false, false},
	} {
		var table askerTable
		now := time.Unix(1, 0)
		found := false
		wait := func(d time.Duration) {
			now = now.Add(d)
			if table.takeRefusal(now) != "" {
				found = true
			}
		}
		for _, requests := range c.series {
			for range requests {
				if table.noteRequest(now, host) && c.stopsAtOwnMAC {
					break
				}
				wait(c.pause)
			}
			wait(time.Minute)
		}
		if found != c.found {
			t.Errorf("%s: counts against flooding: %t", name, found)
		}
	}
}

func TestNumberOfAskersIsBounded(t *testing.T) {
	var table askerTable
	for i := range 2 * maxAskers {
		table.noteRequest(time.Unix(1, 0), asker{mac: [6]byte{byte(i), byte(i >> 8)}})
	}
	if n := len(table.seriesByAsker); n > maxAskers {
		t.Errorf("%d askers are stored", n)
	}
}
