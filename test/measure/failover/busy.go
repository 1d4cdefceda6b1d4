package failover

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"time"

	"saru/internal/saru/api"
)

// A Load describes a run on busy processors.
type Load struct {
	Duration time.Duration
	// Spinners is the number of busy loops. Use 0 if other work loads the machine.
	Spinners int
}

// RunBusy lets saru serve on busy processors, and prints its counters every minute. It fails
// if a living director was taken for dead, if probes found one at fault, or if too few probes
// were answered for that to mean anything.
func RunBusy(ctx context.Context, w io.Writer, dir string, s Saru, load Load) (err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	for range load.Spinners {
		loop := exec.CommandContext(ctx, "sh", "-c", "while :; do :; done")
		if err := loop.Start(); err != nil {
			return err
		}
		defer loop.Wait()
		defer cancel()
	}
	s.shareConfig = fmt.Sprintf("probe_ports = [%d]", servicePort)
	system := s.System()
	// Start the servers for the probes without delay.
	system.settleTime = 0
	c, err := startCluster(ctx, system, "busy", dir, busyRate)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.close()) }()
	for _, d := range c.lab.Directors {
		var server net.Listener
		if err := d.Do(func() (err error) { server, err = net.Listen("tcp4", fmt.Sprintf(":%d", servicePort)); return err }); err != nil {
			return err
		}
		defer server.Close()
	}
	before, err := c.readCounters(ctx)
	if err != nil {
		return err
	}
	var t counters
	mark := time.Now()
	for left := load.Duration; left > 0; left = load.Duration - time.Since(mark) {
		if err := sleep(ctx, min(left, time.Minute)); err != nil {
			return err
		}
		if t, err = c.readCounters(ctx); err != nil {
			return err
		}
		t = t.since(before)
		fmt.Fprintf(w, "%v: %v\n", time.Since(mark).Round(time.Second), t)
	}
	leases, err := c.readLeases(mark)
	if err != nil {
		return err
	}
	sum := c.ledger.Between(mark, time.Now().Add(-50*time.Millisecond))
	fmt.Fprintf(w, "%s, %v with %d busy loops on %d processors: %d of %d datagrams lost, longest gap %v, %d twice; %v\n",
		c.Name, load.Duration, load.Spinners, runtime.NumCPU(), sum.Lost, sum.Sent, sum.Gap.Round(time.Millisecond), len(c.ledger.Duplicates()), leases)
	return t.check(load.Duration)
}

// counters are the sums of the directors' and the machine's counters.
type counters struct {
	// fences counts how often a director closed because it lacked a lease or a peer's answer.
	fences uint64
	// probeFaults counts how often a director found itself at fault by its peer's probes.
	probeFaults uint64
	// answered and silent count probes.
	answered, silent uint64
	// ticks and idle are the total and the idle time of all processors, from /proc/stat.
	ticks, idle uint64
	worstTickMS float64
}

func (c *cluster) readCounters(ctx context.Context) (t counters, err error) {
	for _, d := range c.members {
		var st api.Status
		if err := d.Ask(ctx, "saru", "/status", &st); err != nil {
			return t, err
		}
		t.fences += st.ProtocolStats.Fences + st.ProtocolStats.Mutes + st.ProtocolStats.LostGrants
		t.probeFaults += st.Members[0].ProbeStatus.FailureCount
		t.answered += st.ProbeCountByOutcome["accepted"]
		t.silent += st.ProbeCountByOutcome["silence"]
		t.worstTickMS = max(t.worstTickMS, st.Engine.MaxTickDelayMS)
	}
	stat, err := os.ReadFile("/proc/stat")
	if err != nil {
		return t, err
	}
	var user, nice, system, idle, iowait, irq, softirq, steal uint64 // proc_stat(5)
	_, err = fmt.Sscan(strings.TrimPrefix(string(stat), "cpu"), &user, &nice, &system, &idle, &iowait, &irq, &softirq, &steal)
	t.idle = idle + iowait
	t.ticks = t.idle + user + nice + system + irq + softirq + steal
	return t, err
}

func (t counters) since(o counters) counters {
	return counters{t.fences - o.fences, t.probeFaults - o.probeFaults, t.answered - o.answered, t.silent - o.silent, t.ticks - o.ticks, t.idle - o.idle, t.worstTickMS}
}

func (t counters) String() string {
	return fmt.Sprintf("processors %d %% busy; %d probes answered, %d not; %d false verdicts, %d false fencings; worst tick %.1f ms late",
		100-100*t.idle/max(1, t.ticks), t.answered, t.silent, t.probeFaults, t.fences, t.worstTickMS)
}

// check returns an error if the counters of a run of length d show a failure.
func (t counters) check(d time.Duration) error {
	// Each director sends one probe a second.
	switch least := uint64(1.5 * d.Seconds()); {
	case t.probeFaults > 0:
		return errors.New("probes found a healthy director at fault")
	case t.answered < least:
		return fmt.Errorf("%d probes were answered; at least %d are needed", t.answered, least)
	case t.fences > 0:
		return errors.New("a living director was taken for dead")
	}
	return nil
}
