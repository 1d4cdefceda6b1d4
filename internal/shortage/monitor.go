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
	overflows4, overflows6, refusedForks, oomKills lazyCounter
}

// ReadBaseline reads the counters, so that earlier failures are not taken for new ones.
func (w *Monitor) ReadBaseline() {
	now := time.Now()
	w.overflowedSince(false, now)
	w.overflowedSince(true, now)
	w.ForkFailedSince(now)
	w.KilledForMemorySince(now)
}

// ForkFailedSince reports whether the limit on tasks has stopped a fork in this process's
// cgroup (Documentation/admin-guide/cgroup-v2.rst, pids.events).
func (w *Monitor) ForkFailedSince(t time.Time) bool {
	return w.refusedForks.grewSince(t, func() (n int, recent bool) {
		groups, _ := os.ReadFile("/proc/self/cgroup")
		for line := range strings.Lines(string(groups)) {
			if f := strings.SplitN(strings.TrimSpace(line), ":", 3); len(f) == 3 && (f[1] == "" || f[1] == "pids") {
				n += readNumber("/sys/fs/cgroup/"+f[1]+f[2]+"/pids.events", "max ")
			}
		}
		return n, false
	})
}

// KilledForMemorySince reports whether the kernel has killed a process for lack of memory.
func (w *Monitor) KilledForMemorySince(t time.Time) bool {
	return w.oomKills.grewSince(t, func() (int, bool) { return readNumber("/proc/vmstat", "oom_kill "), false })
}

// A lazyCounter follows a counter of the kernel, which it reads only on demand.
type lazyCounter struct {
	mu    sync.Mutex
	value int
	// readAt is the time of the last reading, and grewAt that of the first reading with this
	// value.
	readAt, grewAt time.Time
}

// grewSince reports whether the kernel's counter may have grown after t. At the first reading
// there is nothing to compare with, so read also returns whether the counter probably grew
// just now. A recent reading is reused, so checks that time out together share one.
func (c *lazyCounter) grewSince(t time.Time, read func() (value int, recent bool)) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if now := time.Now(); now.Sub(c.readAt) >= now.Sub(t)/10 {
		value, recent := read()
		if value > c.value && (recent || !c.readAt.IsZero()) {
			c.grewAt = now
		}
		// A failed reading gives 0, which must not lower the value.
		c.value, c.readAt = max(c.value, value), now
	}
	return c.grewAt.After(t)
}
