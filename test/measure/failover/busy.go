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
)

// A Load is a run on busy processors.
type Load struct {
	Duration time.Duration
	Spinners int // busy loops; 0 where other work loads the machine
}

// Busy has directors of saru serve under a load, and prints their counts every
// minute. It fails if a living director was taken for dead, if probes found one at fault, or
// if too few probes were answered for that to mean anything.
func Busy(ctx context.Context, w io.Writer, dir string, s Saru, load Load) (err error) {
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
	s.share = fmt.Sprintf("probe_ports = [%d]", service)
	system := s.System()
	system.settle = 0 // the probes need their servers at once
	c, err := open(ctx, system, "busy", dir, busyRate)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.close()) }()
	for _, d := range c.lab.Directors {
		var server net.Listener
		if err := d.Do(func() (err error) { server, err = net.Listen("tcp4", fmt.Sprintf(":%d", service)); return err }); err != nil {
			return err
		}
		defer server.Close()
	}
	before, err := c.tally(ctx, s.Binary)
	if err != nil {
		return err
	}
	var t tally
	mark := time.Now()
	for left := load.Duration; left > 0; left = load.Duration - time.Since(mark) {
		if err := sleep(ctx, min(left, time.Minute)); err != nil {
			return err
		}
		if t, err = c.tally(ctx, s.Binary); err != nil {
			return err
		}
		t = t.since(before)
		fmt.Fprintf(w, "%v: %v\n", time.Since(mark).Round(time.Second), t)
	}
	leases, err := c.leases(mark)
	if err != nil {
		return err
	}
	sum := c.ledger.Between(mark, time.Now().Add(-50*time.Millisecond))
	fmt.Fprintf(w, "%s, %v with %d busy loops on %d processors: %d of %d datagrams lost, longest gap %v, %d twice; %v\n",
		c.Name, load.Duration, load.Spinners, runtime.NumCPU(), sum.Lost, sum.Sent, sum.Gap.Round(time.Millisecond), len(c.ledger.Duplicates()), leases)
	return t.check(load.Duration)
}

// A tally is what the directors and the machine have counted.
type tally struct {
	fences           uint64 // closings for want of a lease or a peer's answer
	verdicts         uint64 // of directors on themselves, by the other's probes
	answered, silent uint64 // probes
	ticks, idle      uint64 // of all processors
	worstTickMS      float64
}

func (c *cluster) tally(ctx context.Context, binary string) (t tally, err error) {
	for _, d := range c.lab.Directors {
		st, err := saruStatus(ctx, binary, d)
		if err != nil {
			return t, err
		}
		t.fences += st.Protocol.Fences + st.Protocol.Mutes + st.Protocol.LostGrants
		t.verdicts += st.Members[0].Clients.Faults
		t.answered += st.Probes["accepted"]
		t.silent += st.Probes["silence"]
		t.worstTickMS = max(t.worstTickMS, st.Engine.WorstTickMS)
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

func (t tally) since(o tally) tally {
	return tally{t.fences - o.fences, t.verdicts - o.verdicts, t.answered - o.answered, t.silent - o.silent, t.ticks - o.ticks, t.idle - o.idle, t.worstTickMS}
}

func (t tally) String() string {
	return fmt.Sprintf("processors %d %% busy; %d probes answered, %d not; %d false verdicts, %d false fencings; worst tick %.1f ms late",
		100-100*t.idle/max(1, t.ticks), t.answered, t.silent, t.verdicts, t.fences, t.worstTickMS)
}

// check says what is wrong with the tally of a run.
func (t tally) check(d time.Duration) error {
	switch least := uint64(1.5 * d.Seconds()); { // each director sends one a second
	case t.verdicts > 0:
		return errors.New("probes found a healthy director at fault")
	case t.answered < least:
		return fmt.Errorf("%d probes were answered; at least %d are needed", t.answered, least)
	case t.fences > 0:
		return errors.New("a living director was taken for dead")
	}
	return nil
}
