package commands

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"saru/health"
	"saru/health/checker"
	"saru/internal/check/checkspec"
	"saru/internal/check/clientpath"
	"saru/internal/checkd/preflight"
	"saru/internal/checkd/settings"
)

// RunChecksOnce runs each check once and prints the results, for "checkd check --probe". It
// fails if any check does, except on the standbys of one primary. It also tries the path to the
// servers that have no path check, but only warns of what it finds there.
func RunChecksOnce(ctx context.Context, out io.Writer, s *settings.Settings) error {
	checks := slices.Concat(s.Probes, missingPathChecks(&s.Config))
	results := make([]checker.Result, len(checks))
	var g errgroup.Group
	g.SetLimit(s.MaxPrograms)
	for i, p := range checks {
		g.Go(func() error {
			results[i] = checker.Run(ctx, p)
			return ctx.Err()
		})
	}
	if err := g.Wait(); err != nil {
		return err
	}
	failed := 0
	outcomes := map[health.TargetCheckID]checker.Outcome{}
	mustPass := listChecksThatMustPass(&s.Config)
	for _, r := range results[:len(s.Probes)] {
		fmt.Fprintf(out, "check          %s of %s, %v: %s\n",
			r.Probe.Check.Name, describeTarget(r.Probe), r.Duration.Round(time.Millisecond/10), describeOutcome(&r))
		printRemedy(out, &r)
		outcomes[r.Probe.ID] = r.Outcome
		mayBeStandby := r.Outcome == checker.Failed && !mustPass[r.Probe.ID]
		if r.Outcome != checker.Passed && !mayBeStandby {
			failed++
		}
	}
	primaryErr := printPrimaries(out, &s.Config, outcomes)
	printExtraPathCheckResults(out, results[len(s.Probes):])
	if failed > 0 {
		return fmt.Errorf("%d of %d checks did not pass", failed, len(s.Probes))
	}
	return primaryErr
}

// listChecksThatMustPass returns all checks but those that a standby normally fails.
func listChecksThatMustPass(c *health.Config) map[health.TargetCheckID]bool {
	mustPass := map[health.TargetCheckID]bool{}
	for _, service := range c.Services {
		for _, server := range service.Servers {
			for _, p := range server.Probes {
				if !service.HasOnePrimary || preflight.IsPathCheck(p) {
					mustPass[p.ID] = true
				}
			}
		}
	}
	return mustPass
}

// printPrimaries names the servers that pass in each service with one primary. It returns an error
// for the first service in which that is not exactly one.
func printPrimaries(out io.Writer, c *health.Config, outcomes map[health.TargetCheckID]checker.Outcome) (err error) {
	fails := func(p *health.TargetCheck) bool { return outcomes[p.ID] != checker.Passed }
	for _, service := range c.Services {
		if !service.HasOnePrimary {
			continue
		}
		var primaries, standbys []string
		for _, server := range service.Servers {
			if slices.ContainsFunc(server.Probes, fails) {
				standbys = append(standbys, settings.FormatServer(server.Addr))
			} else {
				primaries = append(primaries, settings.FormatServer(server.Addr))
			}
		}
		list := func(servers []string) string { return cmp.Or(strings.Join(servers, ", "), "none") }
		fmt.Fprintf(out, "primary        of %s: %s; standbys: %s\n", service.ID.Label(), list(primaries), list(standbys))
		if len(primaries) != 1 && err == nil {
			err = fmt.Errorf("%s has %d primaries; make sure that there is exactly one, and that the check passes only there", service.ID.Label(), len(primaries))
		}
	}
	return err
}

// missingPathChecks returns a path check for each server that could have one, and has none.
func missingPathChecks(c *health.Config) (checks []*health.TargetCheck) {
	builder := health.TargetCheckBuilder{Check: &health.Check{Name: "path", Kind: "path", Protocol: new(health.Path), Interval: time.Second, Timeout: time.Second}}
	for _, service := range c.Services {
		for _, server := range service.Servers {
			if p, err := builder.ForPath(server.Real, service.ID); err == nil && !slices.ContainsFunc(server.Probes, preflight.IsPathCheck) {
				checks = append(checks, p)
			}
		}
	}
	return checks
}

func printExtraPathCheckResults(out io.Writer, results []checker.Result) {
	passed := 0
	failed := 0
	obstacles := []string(nil)
	for _, r := range results {
		switch {
		case r.Outcome == checker.Passed:
			passed++
		case r.Outcome == checker.Failed:
			failed++
			fmt.Fprintf(out, "warning        path of %s: %s\n", describeTarget(r.Probe), r.Cause)
			printRemedy(out, &r)
		case !slices.Contains(obstacles, r.Cause):
			obstacles = append(obstacles, r.Cause)
			fmt.Fprintf(out, "path           not tried: %s\n", r.Cause)
		}
	}
	if passed+failed > 0 {
		fmt.Fprintf(out, "path           %d of %d passed; to test these servers all the time, give them a check with path = {}\n", passed, passed+failed)
	}
}

// describeOutcome tells a pass from a run under full NAT that has passed only because it found nothing.
func describeOutcome(r *checker.Result) string {
	if r.Outcome == checker.Passed && !r.Answered && clientpath.TestsNATSource(r.Probe) && preflight.IsPathCheck(r.Probe) {
		return "passed, but could not test whether the server answers this source; only the active director can, and only for TCP"
	}
	return cmp.Or(r.Cause, "passed")
}

func describeTarget(p *health.TargetCheck) string {
	if preflight.IsPathCheck(p) {
		return fmt.Sprintf("%v for %s", p.Target.Addr(), p.Service.Label())
	}
	return settings.FormatServer(p.Target)
}

func printRemedy(out io.Writer, r *checker.Result) {
	if r.ServerIsUnverified {
		fmt.Fprintf(out, "%15sthe check has sent no secret; %s\n", "", checkspec.UnverifiedRemedy)
	}
	for i, line := range clientpath.Remedy(r.Probe, r.Cause) {
		if i == 0 {
			fmt.Fprintf(out, "%15s# on %v\n", "", r.Probe.Target.Addr())
		}
		fmt.Fprintf(out, "%15s%s\n", "", line)
	}
}
