package shortage

import (
	"os"
	"strings"
	"sync"
	"time"
)

// A Monitor follows the kernel's counters of neighbour table overflows, refused forks and
// processes killed for lack of memory. The zero value is ready, and safe for concurrent use.
type Monitor struct {
	neighbourOverflows4, neighbourOverflows6, refusedForks, oomKills kernelCounter
}

// ReadBaseline reads the counters, so that earlier failures are not taken for new ones.
func (m *Monitor) ReadBaseline() {
	now := time.Now()
	m.neighbourTableOverflowedSince(false, now)
	m.neighbourTableOverflowedSince(true, now)
	m.ForkFailedSince(now)
	m.OOMKilledSince(now)
}

// ForkFailedSince reports whether the limit on tasks has stopped a fork in this process's
// cgroup (Documentation/admin-guide/cgroup-v2.rst, pids.events).
func (m *Monitor) ForkFailedSince(t time.Time) bool {
	return m.refusedForks.grewSince(t, func() (n int, recent bool) {
		groups, _ := os.ReadFile("/proc/self/cgroup")
		for line := range strings.Lines(string(groups)) {
			if f := strings.SplitN(strings.TrimSpace(line), ":", 3); len(f) == 3 && (f[1] == "" || f[1] == "pids") {
				n += readNumberFromFile("/sys/fs/cgroup/"+f[1]+f[2]+"/pids.events", "max ")
			}
		}
		return n, false
	})
}

// OOMKilledSince reports whether the kernel has killed a process for lack of memory.
func (m *Monitor) OOMKilledSince(t time.Time) bool {
	return m.oomKills.grewSince(t, func() (int, bool) { return readNumberFromFile("/proc/vmstat", "oom_kill "), false })
}

// A kernelCounter follows a counter of the kernel, which it reads only on demand.
type kernelCounter struct {
	mu    sync.Mutex
	value int
	// readAt is the time of the last reading, and lastIncreaseSeenAt that of the first reading with this
	// value.
	readAt, lastIncreaseSeenAt time.Time
}

// grewSince reports whether the kernel's counter may have grown after t. At the first reading
// there is nothing to compare with, so read also returns whether the counter probably grew
// just now. A recent reading is reused, so checks that time out together share one.
func (c *kernelCounter) grewSince(t time.Time, read func() (value int, recent bool)) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if now := time.Now(); now.Sub(c.readAt) >= now.Sub(t)/10 {
		value, recent := read()
		if value > c.value && (recent || !c.readAt.IsZero()) {
			c.lastIncreaseSeenAt = now
		}
		// A failed reading gives 0, which must not lower the value.
		c.value, c.readAt = max(c.value, value), now
	}
	return c.lastIncreaseSeenAt.After(t)
}
