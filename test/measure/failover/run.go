package failover

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
)

// A Result has the failover times of one system.
type Result struct {
	System string
	// Took has the times from each cut to the first packet accepted elsewhere, in ascending
	// order.
	Took []time.Duration
	// Duplicates counts the datagrams that were accepted more than once.
	Duplicates int
}

// Quantile returns the time that the fraction q of the failovers did not exceed.
func (r *Result) Quantile(q float64) time.Duration {
	if len(r.Took) == 0 {
		return 0
	}
	i := int(q*float64(len(r.Took)) + 0.9999999)
	return r.Took[min(max(i-1, 0), len(r.Took)-1)]
}

// Run measures kills failovers of each system, one cut at a time. It prints each time to w,
// and writes the logs below dir.
func Run(ctx context.Context, w io.Writer, dir string, kills int, systems ...System) ([]*Result, error) {
	var cutLock, printLock sync.Mutex
	g, ctx := errgroup.WithContext(ctx)
	results := make([]*Result, len(systems))
	for i, s := range systems {
		r := &Result{System: s.Name}
		results[i] = r
		g.Go(func() error {
			c, err := startCluster(ctx, s, fmt.Sprintf("bench%d", i), dir, failoverRate)
			if err != nil {
				return fmt.Errorf("%s: %w", s.Name, err)
			}
			err = c.measureFailovers(ctx, &cutLock, kills, func(took time.Duration) {
				r.Took = append(r.Took, took)
				printLock.Lock()
				defer printLock.Unlock()
				fmt.Fprintf(w, "%-28s %3d  %7.1f ms\n", s.Name, len(r.Took), float64(took.Microseconds())/1e3)
			})
			slices.Sort(r.Took)
			r.Duplicates = len(c.ledger.Duplicates())
			return errors.Join(err, c.close())
		})
	}
	return results, g.Wait()
}

func (c *cluster) measureFailovers(ctx context.Context, cutLock *sync.Mutex, kills int, report func(time.Duration)) error {
	for range kills {
		v, took, err := c.cutPower(ctx, cutLock)
		if err != nil {
			return err
		}
		report(took)
		if err := v.Boot(); err != nil {
			return err
		}
		if err := c.startDirector(ctx, v); err != nil {
			return err
		}
		if err := c.awaitServing(ctx); err != nil {
			return err
		}
	}
	return nil
}

// Print writes the results as a table.
func Print(w io.Writer, results []*Result) { printTable(w, "power cut to first packet", results) }

func printTable(w io.Writer, title string, results []*Result) {
	fmt.Fprintf(w, "\n%-28s %5s %9s %9s %9s %9s %6s\n", title, "cuts", "min ms", "p50 ms", "p99 ms", "max ms", "twice")
	for _, r := range results {
		ms := func(q float64) float64 { return float64(r.Quantile(q).Microseconds()) / 1e3 }
		fmt.Fprintf(w, "%-28s %5d %9.1f %9.1f %9.1f %9.1f %6d\n", r.System, len(r.Took), ms(0), ms(0.5), ms(0.99), ms(1), r.Duplicates)
	}
}
