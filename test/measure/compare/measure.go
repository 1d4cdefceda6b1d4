package compare

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"runtime"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"
)

// A Plan sets the size of each measurement.
type Plan struct {
	// QuietSamples is the number of connections measured on a quiet director.
	QuietSamples int
	// BusySamples is the number of connections measured under each background load.
	BusySamples int
	// Pause is the mean time between two measured connections.
	Pause time.Duration
	// Rate is the background load of a busy director, in connections per second.
	Rate int
	// HeavyRate is a second, heavy background load. 0 skips that measurement.
	HeavyRate int
	// Cuts is how often the active director's link is cut.
	Cuts int
	// LoadBeforeCut is how long connections arrive before each cut.
	LoadBeforeCut time.Duration
	// CostSamples is the number of connections over which processor time is measured.
	CostSamples int
	// Timeout is how long to look for a connection at the peer.
	Timeout time.Duration
}

// DefaultPlan fits a guest within three minutes.
func DefaultPlan() Plan {
	return Plan{QuietSamples: 40, BusySamples: 40, Pause: 70 * time.Millisecond, Rate: 30, Cuts: 4, LoadBeforeCut: 3800 * time.Millisecond, CostSamples: 120, Timeout: 4 * time.Second}
}

// VirtualPlan is the plan for a guest whose clock counts instructions. Waiting costs nothing
// there, and it takes more connections to make the guest busy. HeavyRate is half of what its
// processor can open and close without any synchronisation.
func VirtualPlan() Plan {
	return Plan{QuietSamples: 100, BusySamples: 100, Pause: 70 * time.Millisecond, Rate: 50, HeavyRate: 1500, Cuts: 3, LoadBeforeCut: 3800 * time.Millisecond, CostSamples: 200, Timeout: 4 * time.Second}
}

// A Latency summarises the times from the client's SYN to the entry in the peer's kernel, in
// milliseconds.
type Latency struct {
	N int `json:"n"`
	// Missing counts the connections that did not arrive within the plan's Timeout.
	Missing int     `json:"missing"`
	P50     float64 `json:"p50_ms"`
	P90     float64 `json:"p90_ms"`
	P99     float64 `json:"p99_ms"`
	Max     float64 `json:"max_ms"`
	// Slowest has the slowest 2 % of the samples. Their times can reveal a periodic cause.
	Slowest []Sample `json:"slowest"`
}

// A Sample is the latency of one connection.
type Sample struct {
	At time.Time `json:"at"`
	MS float64   `json:"ms"`
}

// AgeBounds are the upper bounds of the classes by age at the cut. The last class has none.
var AgeBounds = []time.Duration{50 * time.Millisecond, 200 * time.Millisecond, time.Second, 3 * time.Second}

// An AgeClass counts the connections of one range of ages at the cut.
type AgeClass struct {
	// Open counts the connections that had exchanged bytes, or were about to.
	Open int `json:"open"`
	Lost int `json:"lost"`
	// HalfOpen counts the connections whose server did not answer.
	HalfOpen     int `json:"half_open"`
	HalfOpenLost int `json:"half_lost"`
}

// These are the clocks that a guest can have.
const (
	// RealClock is the host's clock.
	RealClock = "real"
	// VirtualClock advances a nanosecond for each instruction.
	VirtualClock = "virtual"
)

// A Result has the measurements of one method.
type Result struct {
	Method string `json:"way"`
	Kernel string `json:"kernel"`
	// Clock is RealClock or VirtualClock.
	Clock string `json:"clock"`
	// Rate is the background load for Busy, in connections per second.
	Rate int `json:"rate"`
	// RoundTripUS is the result of Calibrate in the guest.
	RoundTripUS float64 `json:"pong_us"`
	Quiet       Latency `json:"quiet"`
	Busy        Latency `json:"busy"`
	// Heavy is the latency under the heavy background load.
	Heavy Latency `json:"crowd"`
	// HeavyRate is the rate that this load reached, or 0 if it was not measured.
	HeavyRate float64 `json:"crowd_rate"`
	// Ages has one more element than AgeBounds.
	Ages []AgeClass `json:"ages"`
	// HeavyAges is like Ages, for one cut under the heavy load. It is nil if that was not measured.
	HeavyAges []AgeClass `json:"crowd_ages,omitempty"`
	// MachineUS and DaemonsUS are the processor time per connection in microseconds, of the
	// whole machine and of both daemons. A connection opens, exchanges a byte and is reset.
	MachineUS float64 `json:"machine_us"`
	DaemonsUS float64 `json:"daemons_us"`
}

// These are the times in milliseconds within which syncd must bring 99 % of the connections
// into the peer's kernel.
const (
	// maxP99MS is the default of sync.max_delay, and the first of AgeBounds.
	maxP99MS = 50
	// maxQuietP99MS holds for BPF and the module below the load at which syncd gathers updates.
	maxQuietP99MS = 10
)

// CheckLatency returns an error if syncd exceeded its limits or missed a connection. It checks
// only results under the virtual clock, which other load does not disturb.
func (r *Result) CheckLatency() error {
	if r.Clock != VirtualClock || r.Method != Tap && r.Method != Module && r.Method != BPF {
		return nil
	}
	var errs []error
	quietLimit := float64(maxP99MS)
	if r.Method != Tap {
		quietLimit = maxQuietP99MS
		for i, c := range r.HeavyAges {
			if lost := c.Lost + c.HalfOpenLost; i > 0 && lost > 0 {
				errs = append(errs, fmt.Errorf("%s on Linux %s: a power cut beside a crowd lost %d connections older than %v", r.Method, r.Kernel, lost, AgeBounds[i-1]))
			}
		}
	}
	for _, l := range []struct {
		when  string
		limit float64
		Latency
	}{{"quiet", quietLimit, r.Quiet}, {"busy", quietLimit, r.Busy}, {"beside a crowd", maxP99MS, r.Heavy}} {
		if l.N > 0 && (l.P99 > l.limit || l.Missing > 0) {
			errs = append(errs, fmt.Errorf("%s on Linux %s, %s: 99th percentile %.1f ms, %d absent; the goal is %.0f ms and none",
				r.Method, r.Kernel, l.when, l.P99, l.Missing, l.limit))
		}
	}
	return errors.Join(errs...)
}

// maxHeavySamples bounds the connections measured under the heavy load.
const maxHeavySamples = 200

// Run measures one method on this kernel, which must have IPVS. syncd and module are paths. It
// calls progress before each step, and done with the result before it removes the lab.
func Run(ctx context.Context, method, clock string, syncd, module, dir string, progress func(string), done func(*Result) error) (err error) {
	// A garbage collection in this process would count as the directors' latency.
	defer debug.SetGCPercent(debug.SetGCPercent(-1))
	progress("building the lab")
	s, err := newSite(ctx, method, syncd, module, dir)
	if err != nil {
		return err
	}
	defer func() {
		if cerr := s.close(); err == nil {
			err = cerr
		}
	}()
	plan := DefaultPlan()
	if clock == VirtualClock {
		plan = VirtualPlan()
	}
	switch {
	case method == KernelDefault, method == KernelTuned && clock == VirtualClock:
		// Each sample takes seconds with these methods.
		plan.QuietSamples, plan.BusySamples = min(plan.QuietSamples, 15), min(plan.BusySamples, 15)
	case clock == VirtualClock && (method == Module || method == BPF):
		// Take enough samples for a 99th percentile that is not the maximum.
		plan.QuietSamples, plan.BusySamples, plan.Pause = 1000, 1000, 10*time.Millisecond
	}
	r := &Result{Method: method, Clock: clock, Rate: plan.Rate, Ages: make([]AgeClass, len(AgeBounds)+1)}
	if r.RoundTripUS, err = Calibrate(ctx); err != nil {
		return err
	}
	// This comes before the loads. Their entries would expire and be audited during the idle
	// time that is subtracted, and the result could be negative.
	progress("processor time")
	if r.MachineUS, r.DaemonsUS, err = s.measureCPUPerConn(ctx, plan); err != nil {
		return err
	}
	if method == None {
		return done(r)
	}
	progress("quiet directors")
	if r.Quiet, err = s.measureLatency(ctx, plan, plan.QuietSamples); err != nil {
		return err
	}
	progress("busy directors")
	if r.Busy, _, err = s.measureLatencyUnderLoad(ctx, plan, plan.Rate); err != nil {
		return err
	}
	if plan.HeavyRate > 0 {
		progress("crowded directors")
		// Each sample waits for syncd's window, while the crowd uses up the client's ports.
		heavy := plan
		heavy.BusySamples = min(plan.BusySamples, maxHeavySamples)
		if r.Heavy, r.HeavyRate, err = s.measureLatencyUnderLoad(ctx, heavy, plan.HeavyRate); err != nil {
			return err
		}
	}
	// This cut comes first, because syncd has no window just after a peer has returned.
	if plan.HeavyRate > 0 {
		progress("power cut beside a crowd")
		heavy := plan
		heavy.Rate, heavy.LoadBeforeCut = plan.HeavyRate, time.Second
		r.HeavyAges = make([]AgeClass, len(r.Ages))
		if err := s.measureCut(ctx, heavy, r.HeavyAges); err != nil {
			return err
		}
	}
	for range plan.Cuts {
		progress("power cut")
		if err := s.measureCut(ctx, plan, r.Ages); err != nil {
			return err
		}
	}
	return done(r)
}

// pollInterval is the pause between two look-ups in the peer's kernel, which take processor
// time from the code under test.
const pollInterval = 500 * time.Microsecond

// measureLatency measures n connections, one after another.
func (s *site) measureLatency(ctx context.Context, plan Plan, n int) (Latency, error) {
	var took []Sample
	missing := 0
	err := s.client.Do(func() error {
		for range n {
			// A random pause avoids a fixed phase against any timer.
			pause := unix.NsecToTimespec(int64(plan.Pause/4 + rand.N(plan.Pause*3/2)))
			_ = unix.Nanosleep(&pause, nil)
			if ctx.Err() != nil {
				return ctx.Err()
			}
			c, err := openConnection(s.nextKey(openPort))
			if err != nil {
				return err
			}
			d, err := s.awaitAtPeer(c, plan.Timeout)
			c.close()
			switch {
			case err != nil:
				return err
			case d < 0:
				missing++
			default:
				took = append(took, Sample{c.openedAt, float64(d.Microseconds()) / 1000})
			}
		}
		return nil
	})
	l := summarizeLatency(took)
	l.Missing = missing
	return l, err
}

// awaitAtPeer returns how long after its SYN the peer had c, or -1 after the timeout.
func (s *site) awaitAtPeer(c *connection, timeout time.Duration) (time.Duration, error) {
	for {
		there, err := s.peerHas(c.key)
		d := time.Since(c.openedAt)
		switch {
		case err != nil:
			return 0, err
		case there:
			return d, nil
		case d > timeout:
			return -1, nil
		}
		pause := unix.NsecToTimespec(int64(pollInterval))
		_ = unix.Nanosleep(&pause, nil)
	}
}

func summarizeLatency(took []Sample) Latency {
	l := Latency{N: len(took)}
	if len(took) == 0 {
		return l
	}
	slices.SortFunc(took, func(a, b Sample) int { return cmp.Compare(a.MS, b.MS) })
	l.Slowest = took[len(took)*98/100:]
	at := func(q float64) float64 {
		i := min(int(q*float64(len(took))), len(took)-1)
		return took[i].MS
	}
	l.P50, l.P90, l.P99, l.Max = at(0.5), at(0.9), at(0.99), at(1)
	return l
}

// measureLatencyUnderLoad measures the latency while other connections arrive at the given
// rate. It also returns the rate that they reached.
func (s *site) measureLatencyUnderLoad(ctx context.Context, plan Plan, rate int) (l Latency, reachedRate float64, err error) {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	var g errgroup.Group
	start, n := time.Now(), 0
	later := closeLater(200 * time.Millisecond)
	g.Go(func() error {
		return s.openAtRate(ctx, rate, 0, 0, func(c *connection) { n++; later(c) })
	})
	g.Go(func() (err error) {
		defer stop()
		l, err = s.measureLatency(ctx, plan, plan.BusySamples)
		return err
	})
	err = g.Wait()
	return l, float64(n) / time.Since(start).Seconds(), err
}

func closeLater(d time.Duration) func(*connection) {
	return func(c *connection) { time.AfterFunc(d, c.close) }
}

// measureCPUPerConn returns the processor time of one connection in microseconds, beyond that
// of an idle site.
//
// BUG(compare): /proc/stat rounds the idle time to 10 ms, so with 200 connections the machine's figure
// can be wrong by 100 µs. A cheap method can then seem to cost less than no synchronisation.
func (s *site) measureCPUPerConn(ctx context.Context, plan Plan) (machine, daemons float64, err error) {
	// In this time the last connections are closed and announced.
	const rest = 500 * time.Millisecond
	work := func() error {
		err := s.openAtRate(ctx, plan.Rate, plan.CostSamples, 0, closeLater(200*time.Millisecond))
		time.Sleep(rest)
		return err
	}
	idle := func() error {
		time.Sleep(time.Second*time.Duration(plan.CostSamples)/time.Duration(plan.Rate) + rest)
		return nil
	}
	m1, d1, err := s.cpuTimesDuring(work)
	if err != nil {
		return 0, 0, err
	}
	m0, d0, err := s.cpuTimesDuring(idle)
	n := float64(plan.CostSamples)
	return float64((m1 - m0).Microseconds()) / n, float64((d1 - d0).Microseconds()) / n, err
}

// cpuTimesDuring returns the processor time used while do runs.
func (s *site) cpuTimesDuring(do func() error) (machine, daemons time.Duration, err error) {
	m0, d0, err := s.cpuTimes()
	if err != nil {
		return 0, 0, err
	}
	if err := do(); err != nil {
		return 0, 0, err
	}
	m1, d1, err := s.cpuTimes()
	return m1 - m0, d1 - d0, err
}

// procTick is the unit of processor time in /proc (USER_HZ).
const procTick = 10 * time.Millisecond

// cpuTimes returns the processor time so far, of the machine and of the daemons. The machine's
// is computed from its idle time, which the kernel measures exactly. It only samples the busy
// time at its ticks.
func (s *site) cpuTimes() (machine, daemons time.Duration, err error) {
	text, err := os.ReadFile("/proc/stat")
	if err != nil {
		return 0, 0, err
	}
	machine = time.Since(s.began) * time.Duration(runtime.NumCPU())
	line, _, _ := strings.Cut(string(text), "\n")
	// cpu user nice system idle iowait …
	for i, f := range strings.Fields(line) {
		if i != 4 && i != 5 {
			continue
		}
		n, err := strconv.ParseInt(f, 10, 64)
		if err != nil {
			return 0, 0, fmt.Errorf("/proc/stat: %w", err)
		}
		machine -= time.Duration(n) * procTick
	}
	for _, p := range s.syncds {
		d, err := processCPUTime(p.Pid())
		if err != nil {
			return 0, 0, err
		}
		daemons += d
	}
	return machine, daemons, nil
}

// processCPUTime returns the sum of the run times of a process's threads.
func processCPUTime(pid int) (time.Duration, error) {
	dir := fmt.Sprintf("/proc/%d/task", pid)
	tasks, err := os.ReadDir(dir)
	if err != nil {
		return 0, err
	}
	var sum time.Duration
	for _, t := range tasks {
		text, err := os.ReadFile(dir + "/" + t.Name() + "/schedstat")
		if err != nil {
			// The thread has ended.
			continue
		}
		ns, _, _ := strings.Cut(string(text), " ")
		n, err := strconv.ParseInt(ns, 10, 64)
		if err != nil {
			return 0, fmt.Errorf("%s: %w", dir, err)
		}
		sum += time.Duration(n)
	}
	return sum, nil
}

// settleTime is how long the peer gets to process what it received before the link was cut.
const settleTime = 1500 * time.Millisecond

// measureCut cuts the active director's link while connections arrive, and counts those that
// the peer's kernel lacks.
func (s *site) measureCut(ctx context.Context, plan Plan, ages []AgeClass) error {
	var mu sync.Mutex
	var conns []*connection
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	var g errgroup.Group
	g.Go(func() error {
		return s.openAtRate(ctx, plan.Rate, 0, 4, func(c *connection) {
			mu.Lock()
			defer mu.Unlock()
			conns = append(conns, c)
		})
	})
	time.Sleep(plan.LoadBeforeCut + time.Duration(rand.Int64N(int64(500*time.Millisecond))))
	at := time.Now()
	err := s.active.CutLink()
	stop()
	if werr := g.Wait(); err == nil {
		err = werr
	}
	if err != nil {
		return err
	}
	time.Sleep(settleTime)
	for _, c := range conns {
		age := at.Sub(c.openedAt)
		if age < 0 {
			// The SYN was sent after the cut.
			continue
		}
		there, err := s.peerHas(c.key)
		if err != nil {
			return err
		}
		class, _ := slices.BinarySearch(AgeBounds, age)
		countInClass(&ages[class], c.key.Virtual.Port() == silentPort, there)
	}
	for _, c := range conns {
		c.close()
	}
	if err := s.active.RestoreLink(); err != nil {
		return err
	}
	// Wait until the directors hear each other again.
	time.Sleep(settleTime)
	return nil
}

func countInClass(c *AgeClass, halfOpen, atPeer bool) {
	n, lost := &c.Open, &c.Lost
	if halfOpen {
		n, lost = &c.HalfOpen, &c.HalfOpenLost
	}
	*n++
	if !atPeer {
		*lost++
	}
}
