package failover

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// RunIdle prints the processor time that a director of each system takes without clients.
func RunIdle(ctx context.Context, w io.Writer, dir string, d time.Duration, all ...System) error {
	for i, s := range all {
		c, err := startCluster(ctx, s, fmt.Sprintf("idle%d", i), dir, failoverRate)
		if err != nil {
			return err
		}
		if err := errors.Join(c.measureIdle(ctx, w, d), c.close()); err != nil {
			return err
		}
	}
	return nil
}

func (c *cluster) measureIdle(ctx context.Context, w io.Writer, d time.Duration) error {
	c.stopClient()
	mark := time.Now()
	before, err := c.processorTime()
	if err != nil {
		return err
	}
	if err := sleep(ctx, d); err != nil {
		return err
	}
	after, err := c.processorTime()
	if err != nil {
		return err
	}
	part := float64(after-before) / float64(time.Since(mark)) / float64(c.directors)
	fmt.Fprintf(w, "%-28s %5.2f %% of a processor", c.Name, 100*part)
	leases, err := c.readLeases(mark)
	if len(leases) > 0 {
		fmt.Fprint(w, "; ", leases)
	}
	fmt.Fprintln(w)
	return err
}

// processorTime returns the sum over all daemons and their children, because keepalived works
// in a child.
func (c *cluster) processorTime() (sum time.Duration, err error) {
	for name, p := range c.daemons {
		children, err := os.ReadFile(fmt.Sprintf("/proc/%d/task/%[1]d/children", p.Pid()))
		if err != nil {
			return 0, fmt.Errorf("children of %s: %w", name, err)
		}
		for _, field := range append(strings.Fields(string(children)), strconv.Itoa(p.Pid())) {
			var t unix.Timespec
			pid, err := strconv.Atoi(field)
			// This is the clock that clock_getcpuclockid(3) returns.
			clock := ^int32(pid)<<3 | 2
			if err := cmp.Or(err, unix.ClockGettime(clock, &t)); err != nil {
				return 0, fmt.Errorf("processor time of %s: %w", name, err)
			}
			sum += time.Duration(t.Nano())
		}
	}
	return sum, nil
}
