// Command capacity measures clusters against one plain IPVS director: see package capacity.
//
//	capacity                                             everything, in one guest after another
//	capacity --clusters routed:4 --kinds long            one cell
//	capacity --bin DIR --profile …                       other programs, with a profile by perf
package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"

	"saru/internal/config"
	"saru/test/lib/guest"
	"saru/test/measure/capacity"
)

type options struct {
	kernel, clusters, kinds, rates, bin, out string
	profile, inGuest                         bool
}

func main() {
	var o options
	flag.StringVar(&o.kernel, "kernel", "6.1", "the guests' kernel")
	flag.StringVar(&o.clusters, "clusters", "plain,kernel,forward:2,single:2,routed:1,routed:2,routed:4,routed:8,bpf:1,bpf:2,bpf:4,nftables:2",
		"the systems, with their numbers of directors")
	flag.StringVar(&o.kinds, "kinds", "short,slow,long", "the kinds of connection")
	flag.StringVar(&o.rates, "rates", "max", "new connections a second, such as 100,max; max is the highest that the guest allows")
	flag.StringVar(&o.bin, "bin", "bin", "folder with saru and syncd")
	flag.StringVar(&o.out, "out", "out/capacity", "folder for the results")
	flag.BoolVar(&o.profile, "profile", false, "record the loads with perf, which adds to their times")
	flag.BoolVar(&o.inGuest, "in-guest", false, "measure on this kernel; the command passes this to itself")
	flag.Parse()
	ctx, cancel := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := o.run(ctx)
	cancel()
	if err != nil {
		fmt.Fprintln(os.Stderr, "capacity:", err)
	}
	os.Exit(config.ExitStatus(err))
}

func (o *options) run(ctx context.Context) error {
	clusters, errClusters := capacity.ParseClusters(o.clusters)
	kinds, errKinds := capacity.ParseKinds(o.kinds)
	rates, errRates := capacity.ParseRates(o.rates)
	if err := errors.Join(errClusters, errKinds, errRates); err != nil {
		return config.Invalidf("%w", err)
	}
	if flag.NArg() > 0 {
		return config.Invalidf("%q: the command takes only flags", flag.Arg(0))
	}
	if o.inGuest {
		return o.measureHere(ctx, clusters[0], kinds, rates)
	}
	if err := o.findPrograms(); err != nil {
		return err
	}
	var results []capacity.Result
	var errs []error
	for _, c := range clusters {
		start, usedBefore := time.Now(), readChildrenTime()
		r, err := o.measureInGuest(ctx, c)
		fmt.Fprintf(os.Stderr, "%v: the guest ran for %.0f s, and took %.0f s of a processor\n", c, time.Since(start).Seconds(), (readChildrenTime() - usedBefore).Seconds())
		if err = cmp.Or(ctx.Err(), err); err != nil {
			r.Cluster, r.Error = c, err.Error()
		}
		results, errs = append(results, r), append(errs, r.Check())
		// An interrupted run leaves what it has measured.
		if err := errors.Join(writeJSON(filepath.Join(o.out, "capacity.json"), results),
			os.WriteFile(filepath.Join(o.out, "capacity.txt"), []byte(capacity.Report(results)), 0o644)); err != nil {
			return err
		}
		if ctx.Err() != nil {
			break
		}
	}
	fmt.Print(capacity.Report(results))
	return errors.Join(errs...)
}

func (o *options) findPrograms() (err error) {
	if o.bin, err = filepath.Abs(o.bin); err != nil {
		return err
	}
	for _, name := range []string{"saru", "syncd"} {
		if _, err := exec.LookPath(filepath.Join(o.bin, name)); err != nil {
			return config.Invalidf("--bin %s: no program %s there; run 'make build'", o.bin, name)
		}
	}
	if _, err := exec.LookPath("perf"); err != nil && o.profile {
		return config.Invalidf("--profile: perf is missing; install the package linux-perf")
	}
	return nil
}

func (o *options) measureInGuest(ctx context.Context, c capacity.Cluster) (r capacity.Result, err error) {
	self, err := os.Executable()
	if err := errors.Join(err, os.Setenv(guest.EnvAccel, guest.CountedClock)); err != nil {
		return r, err
	}
	var reports bytes.Buffer
	code, err := guest.Run(ctx, guest.Config{
		Kernel: o.kernel, SMP: 1, Append: capacity.KernelParameters, Timeout: time.Hour, Out: o.out,
		Init: filepath.Join(filepath.Dir(self), "lab"), Stdout: &reports, Stderr: os.Stderr,
	}, self, "--in-guest", "--clusters", c.String(), "--kinds", o.kinds, "--rates", o.rates, "--bin", o.bin, "--out", guest.OutDir,
		fmt.Sprint("--profile=", o.profile))
	// The last whole report counts, also that of a guest which has failed.
	for decoder := json.NewDecoder(&reports); ; {
		var next capacity.Result
		if decoder.Decode(&next) != nil {
			break
		}
		r = next
	}
	switch {
	case err != nil:
		return r, err
	case code != 0 || r.Cluster != c:
		return r, fmt.Errorf("the guest ended early, with exit status %d", code)
	case !o.profile || r.Error != "":
		return r, nil
	}
	prefix := filepath.Join(o.out, c.FileName())
	path, err := capacity.ReportProfile(ctx, prefix)
	if err == nil {
		fmt.Fprintf(os.Stderr, "%v: the profile is in %s\n", c, path)
	}
	return r, err
}

func (o *options) measureHere(ctx context.Context, c capacity.Cluster, kinds []capacity.Kind, rates []int) error {
	if os.Getenv(guest.EnvKernel) == "" {
		return config.Invalidf("--in-guest: this is no guest of the lab; leave the flag out")
	}
	start := time.Now()
	// The clock would leap during a write to the host's files, so results go to the standard output.
	reports := json.NewEncoder(os.Stdout)
	settings := capacity.Options{
		Programs: o.bin, Kinds: kinds, Rates: rates, Profile: o.profile, Out: o.out,
		Say: func(what string) { fmt.Fprintf(os.Stderr, "%v: %5.1f s  %s\n", c, time.Since(start).Seconds(), what) },
		// The last report shows an error.
		Keep: func(r capacity.Result) { _ = reports.Encode(r) },
	}
	if err := capacity.Prepare(ctx); err != nil {
		return err
	}
	r, err := capacity.Measure(ctx, c, settings)
	if err != nil {
		r.Error = err.Error()
	}
	return reports.Encode(r)
}

// readChildrenTime returns the processor time of the guests that have ended.
func readChildrenTime() time.Duration {
	var u syscall.Rusage
	// The arguments are valid.
	_ = syscall.Getrusage(syscall.RUSAGE_CHILDREN, &u)
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

func writeJSON(path string, v any) error {
	text, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		return err
	}
	return os.WriteFile(path, append(text, '\n'), 0o644)
}
