package proxy

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"golang.org/x/sync/errgroup"
)

// The others are compared with the first.
var systems = []system{{modeKeepalived, 2}, {"flood", 2}, {"flood", 3}, {"flood", 4}, {"forward", 2}, {"forward", 3}, {"forward", 4}}

// A cell names a figure of the table.
type cell struct {
	system system
	load   string
}

// Run measures each load on each system once in every round. It prints the samples to w, and the
// table only if all succeeded. binDir is the folder with saru, and the logs go below dir.
func Run(ctx context.Context, w io.Writer, dir, binDir string, rounds int) (err error) {
	var sites []*site
	defer func() {
		// The kernel takes seconds to destroy a site's namespaces.
		var closing errgroup.Group
		for _, s := range sites {
			closing.Go(s.close)
		}
		err = errors.Join(err, closing.Wait())
	}()
	for _, system := range systems {
		fmt.Fprintln(w, "starting", system)
		s := &site{system: system}
		sites = append(sites, s)
		if err := s.start(ctx, dir, binDir); err != nil {
			return fmt.Errorf("%v: %w", system, err)
		}
	}
	for _, s := range sites {
		if err := s.awaitServing(ctx); err != nil {
			return fmt.Errorf("%v: %w", s.system, err)
		}
	}
	rates := map[cell][]float64{}
	for round := 1; round <= rounds; round++ {
		for _, l := range loads {
			for _, s := range sites {
				result, err := s.measureUndisturbed(ctx, w, l)
				if err != nil {
					return fmt.Errorf("round %d, %s, %v: %w", round, l.name, s.system, err)
				}
				fmt.Fprintf(w, "round %d  %-10s  %-12v %6.0f requests/s, budgets used %.2f\n", round, l.name, s.system, result.rate, result.budgetsUsed)
				c := cell{s.system, l.name}
				rates[c] = append(rates[c], result.rate)
			}
		}
	}
	printTable(w, rates)
	return nil
}

// measureUndisturbed repeats a load during which other programs have taken the processors. One such
// moment would otherwise cost the whole run.
func (s *site) measureUndisturbed(ctx context.Context, w io.Writer, l load) (sample, error) {
	const maxAttempts = 10
	for attempt := 1; ; attempt++ {
		result, err := s.measure(ctx, l)
		if !errors.Is(err, errOtherLimit) || attempt == maxAttempts {
			return result, err
		}
		fmt.Fprintf(w, "repeating %s on %v: %v\n", l.name, s.system, err)
	}
}

// printTable divides within each round, because the machine's speed drifts between rounds.
func printTable(w io.Writer, rates map[cell][]float64) {
	fmt.Fprintf(w, "\n%-10s  %-12s %10s  %s\n", "load", "cluster", "requests/s", "times keepalived: median (lowest to highest)")
	for _, l := range loads {
		base := rates[cell{systems[0], l.name}]
		for _, system := range systems {
			own := rates[cell{system, l.name}]
			var ratios []float64
			for round, rate := range own {
				ratios = append(ratios, rate/base[round])
			}
			fmt.Fprintf(w, "%-10s  %-12v %10.0f  %.2f (%.2f to %.2f)\n", l.name, system, median(own), median(ratios), slices.Min(ratios), slices.Max(ratios))
		}
	}
}

func median(values []float64) float64 {
	sorted := slices.Sorted(slices.Values(values))
	return (sorted[(len(sorted)-1)/2] + sorted[len(sorted)/2]) / 2
}
