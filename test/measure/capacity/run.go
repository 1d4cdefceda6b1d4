package capacity

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"runtime/debug"

	"saru/test/lib/lab"
)

// KernelParameters give the connection table, which all namespaces share, more buckets than
// any load has entries.
const KernelParameters = "ip_vs.conn_tab_bits=17"

// plainPacketRate is the load of the plain director that each cluster is compared with. That
// director's time for a connection hardly depends on the rate.
const plainPacketRate = 18_000

// Options are the same for all clusters of a run.
type Options struct {
	// Programs is the folder with saru and syncd.
	Programs string
	// Each of the kinds at each of the rates is a cell.
	Kinds []Kind
	Rates []int
	// Profile makes perf record the loads.
	Profile bool
	// Out is the folder for logs and profiles.
	Out string
	// Say reports progress.
	Say func(string)
	// Keep gets the result so far, after each cell.
	Keep func(Result)
}

// Prepare readies the guest and this process for Measure.
func Prepare(ctx context.Context) error {
	if runtime.NumCPU() != 1 || !lab.HasIPVS() {
		return errors.New("the measurement needs a guest with IPVS and one processor")
	}
	if out, err := exec.CommandContext(ctx, "modprobe", "tun").CombinedOutput(); err != nil {
		return fmt.Errorf("modprobe tun: %w: %s", err, out)
	}
	// With one, the generator would wait for the system calls of other goroutines.
	runtime.GOMAXPROCS(4)
	// The collector would hold up the generator.
	debug.SetGCPercent(-1)
	debug.SetMemoryLimit(1 << 30)
	self, err := os.Executable()
	// The kernel would otherwise stop the generator for a twentieth of each second.
	return errors.Join(err, os.WriteFile("/proc/sys/kernel/sched_rt_runtime_us", []byte("-1"), 0o644), lab.Preload(self))
}

// Measure runs the loads on a cluster, and on the plain director that it is compared with. The
// result has the cells that were measured before an error.
func Measure(ctx context.Context, c Cluster, o Options) (r Result, err error) {
	r = Result{Cluster: c, Plain: map[Kind]Parts{}}
	if c.System.hasDaemons() {
		if err := lab.Preload(filepath.Join(o.Programs, "saru"), filepath.Join(o.Programs, "syncd")); err != nil {
			return r, err
		}
	}
	dir, err := os.MkdirTemp("", "capacity-")
	if err != nil {
		return r, err
	}
	defer os.RemoveAll(dir)
	plain, err := newSite(ctx, c.plain(), filepath.Join(dir, "plain"))
	if err != nil {
		return r, err
	}
	defer func() { err = errors.Join(err, plain.close()) }()
	// syncd's BPF programs see every namespace, so the plain director goes first.
	if err := plain.measurePlain(ctx, o, r.Plain); err != nil {
		return r, fmt.Errorf("plain director: %w", err)
	}

	var profile *profiler
	if o.Profile {
		if profile, err = startProfiler(ctx, dir); err != nil {
			return r, err
		}
		defer profile.kill()
		o.Say("perf runs")
	}
	s := plain
	if c != c.plain() {
		if s, err = newSite(ctx, c, filepath.Join(dir, "cluster")); err != nil {
			return r, err
		}
		defer func() { err = errors.Join(err, s.close(), s.saveLogs(filepath.Join(o.Out, c.FileName()+".log"))) }()
		if err := s.start(ctx, o); err != nil {
			return r, err
		}
		o.Say("directors serve")
		if err := s.warmUp(ctx); err != nil {
			return r, fmt.Errorf("warm-up: %w", err)
		}
	}
	r.Idle = s.idle.perIdleSecond(c.Directors)
	o.Say(fmt.Sprintf("idle: %.2f %% of a processor", 100*r.Idle.sum()/microsPerSecond))
	for _, kind := range o.Kinds {
		for _, rate := range o.Rates {
			r.addCell(s.measureCell(ctx, kind, rate, profile, o.Say))
			o.Keep(r)
			if ctx.Err() != nil {
				return r, ctx.Err()
			}
		}
	}
	return r, profile.save(filepath.Join(o.Out, c.FileName()))
}

func (s *site) measurePlain(ctx context.Context, o Options, costs map[Kind]Parts) error {
	if err := errors.Join(s.start(ctx, o), s.warmUp(ctx)); err != nil {
		return err
	}
	for _, kind := range o.Kinds {
		var all []Parts
		for range loadsPerCell {
			load, err := s.measureLoad(ctx, kind, plainPacketRate/len(scripts[kind]), nil)
			if err != nil {
				return err
			}
			o.Say("plain: " + load.summarize(kind))
			all = append(all, load.Cost)
		}
		costs[kind] = medianCost(all)
	}
	return nil
}

func (s *site) saveLogs(path string) error {
	var all []byte
	for _, d := range s.directors {
		for _, p := range []*lab.Process{d.Process("saru"), d.Process("syncd")} {
			if p == nil {
				continue
			}
			text, err := os.ReadFile(p.Log)
			if err != nil {
				return err
			}
			all = fmt.Appendf(all, "== %s %s\n%s", d.Name, p.Name, text)
		}
	}
	if all == nil {
		return nil
	}
	return os.WriteFile(path, all, 0o644)
}
