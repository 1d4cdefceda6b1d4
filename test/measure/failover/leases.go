package failover

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"
)

// leaseTimes maps each length of the lease to the time for which directors used it.
type leaseTimes map[time.Duration]time.Duration

// leaseLine matches the log lines of a start and of a new lease.
var leaseLine = regexp.MustCompile(`time=(\S+) .*(?:msg=start .* lease=|the lease is )([\w.]+)`)

// readLeases reads the leases since a time from the directors' logs.
func (c *cluster) readLeases(since time.Time) (leaseTimes, error) {
	t := leaseTimes{}
	for _, p := range c.daemons {
		log, err := os.ReadFile(p.Log)
		if err := errors.Join(err, t.addFromLog(string(log), since, time.Now())); err != nil {
			return nil, err
		}
	}
	return t, nil
}

func (t leaseTimes) addFromLog(log string, from, to time.Time) error {
	for _, m := range slices.Backward(leaseLine.FindAllStringSubmatch(log, -1)) {
		at, badTime := time.Parse(time.RFC3339, m[1])
		lease, badLease := time.ParseDuration(m[2])
		if err := errors.Join(badTime, badLease); err != nil {
			return err
		}
		if at.Before(from) {
			t[lease] += to.Sub(from)
			break
		}
		t[lease] += to.Sub(at)
		to = at
	}
	return nil
}

func (t leaseTimes) String() string {
	var sum time.Duration
	for _, d := range t {
		sum += d
	}
	var parts []string
	for _, lease := range slices.Sorted(maps.Keys(t)) {
		parts = append(parts, fmt.Sprintf("%v for %.1f %%", lease, 100*t[lease].Seconds()/sum.Seconds()))
	}
	return "lease " + strings.Join(parts, ", ")
}
