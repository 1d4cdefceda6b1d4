// Command chaos runs seeds of package chaos, as "make chaos" does.
//
//	chaos -variant native -first 1 -seeds 100
//	chaos -variant guest -first 7 -seeds 1 -hosts plain -bin .cache/released/68cf3d7d
//	chaos -plan
//
// The exit status is 0 if every seed passed, 1 if not, and 2 for bad usage.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"saru/test/lib/ambient"
	"saru/test/lib/guest"
	"saru/test/lib/lab"
	"saru/test/lib/stall"
	"saru/test/suites/chaos"
)

type options struct {
	variants []chaos.Variant
	first    uint64
	// seeds and parallel are 0 for the variant's default.
	seeds, parallel int
	// list, unless it is empty, replaces first and seeds.
	list                   []uint64
	binDir, outDir, kernel string
	isPlanOnly, isVerbose  bool
	// hosts, unless it is empty, replaces the hosts that the seeds draw.
	hosts []chaos.Host
	// kinds, unless it is empty, leaves each seed only events of these kinds around the cluster.
	kinds []ambient.Kind
	// soakDuration, unless it is 0, makes each seed a soak.
	soakDuration time.Duration
	// isWorker is set in the copies of this program that run the seeds.
	isWorker bool
}

var (
	defaultSeeds = map[chaos.Variant]int{chaos.Native: 100, chaos.Guest: 20}
	// defaultSeedsOfMode are added for each of the modes routed and spread, if no seeds are named.
	defaultSeedsOfMode = map[chaos.Variant]int{chaos.Native: 20, chaos.Guest: 4}
	// More native seeds can saturate two cores. They then also wait for each other at the kernel's
	// lock for network devices.
	defaultParallel = map[chaos.Variant]int{chaos.Native: 12, chaos.Guest: 2}
)

func main() {
	if stall.IsSleeper() {
		os.Exit(stall.RunSleeper())
	}
	if guest.IsInit() {
		guest.Init()
	}
	o, err := parseFlags()
	if err != nil {
		fmt.Fprintln(os.Stderr, "chaos:", err)
		os.Exit(2)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err = run(ctx, o)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "chaos:", err)
		os.Exit(1)
	}
}

func parseFlags() (o options, err error) {
	variant := flag.String("variant", "both", "native, guest or both")
	flag.Uint64Var(&o.first, "first", 1, fmt.Sprintf("the first seed; from %d on the clusters are in mode routed, and from %d on in mode spread", chaos.FirstRoutedSeed, chaos.FirstSpreadSeed))
	flag.IntVar(&o.seeds, "seeds", 0, "the number of seeds (default 100 natively, 20 in guests; without -first also 20 and 4 in each of the modes routed and spread)")
	flag.Func("list", "these seeds instead, separated by commas", func(list string) error {
		for word := range strings.SplitSeq(list, ",") {
			seed, err := strconv.ParseUint(word, 10, 64)
			if err != nil {
				return err
			}
			o.list = append(o.list, seed)
		}
		return nil
	})
	flag.Func("hosts", "the directors' hosts, such as plain or vlan,bond (default: the seed draws them)", func(list string) error {
		hosts, err := chaos.ParseHosts(list)
		o.hosts = append(o.hosts, hosts...)
		return err
	})
	flag.Func("kinds", "run only events around the cluster: all, or the kinds that begin with words such as router,allow-list", func(list string) (err error) {
		o.kinds, err = ambient.ParseKinds(list, ambient.ListKinds())
		return err
	})
	flag.DurationVar(&o.soakDuration, "soak", 0, "run each seed as a soak of this length, in a guest")
	flag.IntVar(&o.parallel, "parallel", 0, "seeds side by side (default 20 natively, 2 in guests)")
	flag.StringVar(&o.binDir, "bin", "bin", "the folder with saru, syncd and checkd")
	flag.StringVar(&o.outDir, "out", "out/chaos", "the folder for the logs of seeds that fail")
	flag.StringVar(&o.kernel, "kernel", "6.1", "the guests' kernel")
	flag.BoolVar(&o.isPlanOnly, "plan", false, "print the plans, and run none")
	flag.BoolVar(&o.isVerbose, "v", false, "print each step when it begins, and keep the logs of seeds that pass")
	flag.BoolVar(&o.isWorker, "worker", false, "for the program's own use: run the seeds here, and print their outcomes as JSON")
	flag.Parse()
	switch v := chaos.Variant(*variant); v {
	case chaos.Native, chaos.Guest:
		o.variants = []chaos.Variant{v}
	case "both":
		o.variants = []chaos.Variant{chaos.Native, chaos.Guest}
	default:
		return o, fmt.Errorf("variant %q: give native, guest or both", v)
	}
	if o.soakDuration > 0 {
		o.variants = []chaos.Variant{chaos.Guest}
	}
	if flag.NArg() > 0 || o.seeds < 0 || o.parallel < 0 {
		return o, errors.New("give only flags, and no negative number")
	}
	if o.binDir, err = filepath.Abs(o.binDir); err != nil {
		return o, err
	}
	o.outDir, err = filepath.Abs(o.outDir)
	return o, err
}

func (o options) plans(variant chaos.Variant) (plans []chaos.Plan) {
	seeds := o.list
	if len(seeds) == 0 {
		for i := range orDefault(o.seeds, defaultSeeds[variant]) {
			seeds = append(seeds, o.first+uint64(i))
		}
		if o.seeds == 0 && o.first == 1 {
			for i := range defaultSeedsOfMode[variant] {
				seeds = append(seeds, chaos.FirstRoutedSeed+uint64(i), chaos.FirstSpreadSeed+uint64(i))
			}
		}
	}
	for _, seed := range seeds {
		plan := chaos.NewPlan(variant, seed).WithOnlyAmbient(o.kinds...)
		if o.soakDuration > 0 {
			plan = chaos.NewSoak(seed, o.soakDuration)
		}
		plans = append(plans, plan.WithHosts(o.hosts...))
	}
	return plans
}

// describeKinds returns the kinds in the form that the flag takes.
func (o options) describeKinds() string {
	if slices.Equal(o.kinds, ambient.ListKinds()) {
		return "all"
	}
	var names []string
	for _, kind := range o.kinds {
		names = append(names, string(kind))
	}
	return strings.Join(names, ",")
}

func orDefault(n, fallback int) int {
	if n == 0 {
		return fallback
	}
	return n
}

// seedDir returns the folder that keeps a seed's logs.
func (o options) seedDir(p chaos.Plan) string {
	return filepath.Join(o.outDir, fmt.Sprintf("%s-%d", p.Config.Variant, p.Seed))
}

func run(ctx context.Context, o options) error {
	if o.isPlanOnly {
		for _, variant := range o.variants {
			for _, p := range o.plans(variant) {
				fmt.Println(p)
			}
		}
		return nil
	}
	if err := errors.Join(lab.CheckRoot(), os.MkdirAll(o.outDir, 0o755)); err != nil {
		return err
	}
	if o.isWorker {
		return work(ctx, o)
	}
	s := &summary{options: o}
	for _, variant := range o.variants {
		s.measure(variant, func() { runWorkers(ctx, o, variant, s.add) })
	}
	return errors.Join(s.print(), ctx.Err())
}

// An outcome is a seed's result, with what the command adds to it.
type outcome struct {
	chaos.Result
	// Error says why the seed could not be judged.
	Error string
	// Stalls has the failed check and the machine's stall for each run that did not count.
	Stalls []string
}

func (o outcome) hasPassed() bool { return o.FailedCheck == "" && o.Error == "" }

// runSeed runs a plan in a temporary folder, and copies the logs to keepDir if they are wanted.
func runSeed(ctx context.Context, o options, p chaos.Plan, keepDir string) outcome {
	out := outcome{Plan: p}
	dir, err := os.MkdirTemp("", "chaos-")
	if err == nil {
		progress := io.Discard
		if o.isVerbose {
			progress = os.Stderr
		}
		out.Result, err = chaos.Run(ctx, p, o.binDir, dir, progress)
		if err != nil || out.FailedCheck != "" || o.isVerbose {
			err = errors.Join(err, keepLogs(dir, keepDir, out.Report))
		}
		err = errors.Join(err, os.RemoveAll(dir))
	}
	if err != nil {
		out.Error = err.Error()
	}
	return out
}

// keepLogs copies a site's folder without its keys.
func keepLogs(dir, keepDir, report string) error {
	// The pattern is well-formed.
	keys, _ := filepath.Glob(filepath.Join(dir, "*", "etc", "*.key"))
	var err error
	for _, key := range keys {
		err = errors.Join(err, os.Remove(key))
	}
	return errors.Join(err, os.WriteFile(filepath.Join(dir, "report.txt"), []byte(report), 0o644), os.CopyFS(keepDir, os.DirFS(dir)))
}
