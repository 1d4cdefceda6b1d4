package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"time"

	"saru/test/chaos"
	"saru/test/lab/guest"
)

const (
	// seedTimeout bounds a seed by the host's clock.
	seedTimeout = 30 * time.Minute
	guestMemory = 2048
)

// runInGuests divides the seeds among guests with a counted clock. A guest runs its seeds one
// after another, which saves a boot for each.
func runInGuests(ctx context.Context, o options, parallel int, report func(outcome)) {
	plansByGuest := make([][]chaos.Plan, parallel)
	for i, p := range o.plans(chaos.Guest) {
		plansByGuest[i%parallel] = append(plansByGuest[i%parallel], p)
	}
	var guests sync.WaitGroup
	for _, plans := range plansByGuest {
		guests.Go(func() {
			// A guest that fails costs only the seed that it was running.
			for len(plans) > 0 && ctx.Err() == nil {
				done, err := runGuest(ctx, o, plans, report)
				if plans = plans[done:]; len(plans) > 0 {
					report(outcome{Result: chaos.Result{Plan: plans[0]}, Error: fmt.Sprint("the guest gave no result: ", err)})
					plans = plans[1:]
				}
			}
		})
	}
	guests.Wait()
}

// runGuest boots one guest, and returns how many of the plans it has reported.
func runGuest(ctx context.Context, o options, plans []chaos.Plan, report func(outcome)) (done int, err error) {
	self, err := os.Executable()
	err = errors.Join(err, os.Setenv(guest.EnvAccel, guest.CountedClock))
	var seeds []string
	for _, p := range plans {
		seeds = append(seeds, fmt.Sprint(p.Seed))
		err = errors.Join(err, os.RemoveAll(o.seedDir(p)))
	}
	if err != nil {
		return 0, err
	}
	results, stdout := io.Pipe()
	var reading sync.WaitGroup
	reading.Go(func() {
		defer results.Close()
		for decoder := json.NewDecoder(results); done < len(plans); done++ {
			var out outcome
			if decoder.Decode(&out) != nil {
				return
			}
			report(out)
		}
	})
	config := guest.Config{
		Kernel: o.kernel, SMP: 1, Memory: guestMemory, Out: o.outDir, Init: self,
		Timeout: time.Duration(len(plans)) * seedTimeout, Stdout: stdout, Stderr: os.Stderr,
	}
	status, err := guest.Run(ctx, config, self, "-in-guest", "-list", strings.Join(seeds, ","),
		"-bin", o.binDir, "-out", guest.OutDir, fmt.Sprintf("-v=%t", o.isVerbose))
	stdout.Close()
	reading.Wait()
	if err == nil && status != 0 {
		err = fmt.Errorf("exit status %d", status)
	}
	return done, err
}

// runInsideGuest writes each seed's outcome to the standard output, as JSON.
func runInsideGuest(ctx context.Context, o options) error {
	for _, p := range o.plans(chaos.Guest) {
		if err := errors.Join(ctx.Err(), json.NewEncoder(os.Stdout).Encode(runSeed(ctx, o, p, o.seedDir(p)))); err != nil {
			return err
		}
	}
	return nil
}
