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
	"slices"
	"strings"
	"time"

	"saru/test/lab"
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
	Loads    []Load
	// WithoutSaru runs mode routed with syncd alone.
	WithoutSaru bool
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
	r = Result{Cluster: c, WithoutSaru: o.WithoutSaru && c.System == Routed, Plain: map[Kind]Parts{}}
	if c.System.HasDaemons() {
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
	if r.CardPerFrame, err = plain.measureCardTime(); err != nil {
		return r, err
	}
	o.Say("plain director measured")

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
		if err := s.startAndWarmUp(ctx, o); err != nil {
			return r, err
		}
	}
	r.noteIdle(s.idle)
	for _, load := range o.Loads {
		r.Cells = append(r.Cells, s.measureLoad(ctx, load, profile, o.Say))
		r.Evaluate()
		o.Say(r.Cells[len(r.Cells)-1].summarize())
		o.Keep(r)
		if ctx.Err() != nil {
			return r, ctx.Err()
		}
	}
	if err := profile.save(filepath.Join(o.Out, c.FileName())); err != nil {
		return r, err
	}
	r.ForeignPerPacket, err = s.measureForeignPrograms(plain)
	return r, err
}

// FileName is the start of the names of the cluster's files.
func (c Cluster) FileName() string { return strings.ReplaceAll(c.String(), ":", "-") }

func (s *site) startAndWarmUp(ctx context.Context, o Options) error {
	if err := s.start(ctx, o); err != nil {
		return err
	}
	o.Say("directors serve")
	return s.measureIdle(ctx)
}

func (s *site) measurePlain(ctx context.Context, o Options, costs map[Kind]Parts) error {
	if err := errors.Join(s.start(ctx, o), s.measureIdle(ctx)); err != nil {
		return err
	}
	for _, load := range o.Loads {
		if _, done := costs[load.Kind]; done {
			continue
		}
		cell := Cell{Kind: load.Kind, Rate: plainPacketRate / len(scripts[load.Kind])}
		if err := s.measureCell(ctx, &cell, nil); err != nil {
			return err
		}
		if cell.Directors == nil {
			return errors.New("the generator fell behind")
		}
		costs[load.Kind] = cell.Directors[0].Parts
	}
	return nil
}

// measureForeignPrograms returns what the other directors' BPF programs add to a forwarded
// packet. They run because all directors share one kernel. It compares the plain director
// beside all syncds and beside one, and so it ends the cluster.
func (s *site) measureForeignPrograms(plain *site) (float64, error) {
	if !s.System.HasDaemons() || s.Directors == 1 {
		return 0, nil
	}
	withAll, errAll := plain.measurePacketTime()
	errs := []error{errAll}
	for i, d := range slices.Backward(s.directors) {
		if d.Process("saru") != nil {
			errs = append(errs, d.Process("saru").Kill())
		}
		if i > 0 {
			errs = append(errs, d.Process("syncd").Kill())
		}
	}
	s.wait(time.Second)
	withOne, errOne := plain.measurePacketTime()
	return max(0, withAll-withOne), errors.Join(append(errs, errOne)...)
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
