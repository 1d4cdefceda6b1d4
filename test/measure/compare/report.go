package compare

import (
	"fmt"
	"io"
	"text/tabwriter"
)

// fixedDelayMS is how long the module waits before it reports, on any processor. The reader of
// the BPF programs pauses as long.
const fixedDelayMS = 1.0

// EstimateNative scales a latency from the guest to the host, given the host's result of
// Calibrate.
func (r *Result) EstimateNative(ms, hostRoundTripUS float64) float64 {
	fixed := 0.0
	if r.Method == Module || r.Method == BPF {
		fixed = min(ms, fixedDelayMS)
	}
	return fixed + (ms-fixed)*hostRoundTripUS/r.RoundTripUS
}

// baselineCPU returns the processor time of a connection without synchronisation, in a guest
// like that of r. It returns 0 if that was not measured.
func baselineCPU(results []*Result, r *Result) float64 {
	for _, none := range results {
		if none.Method == None && none.Kernel == r.Kernel && none.Clock == r.Clock {
			return none.MachineUS
		}
	}
	return 0
}

// Report writes the results side by side. hostRoundTripUS is the host's result of Calibrate.
func Report(w io.Writer, results []*Result, hostRoundTripUS float64) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "SYN to the peer's table, ms\tkernel\tclock\tquiet p50\tp99\tmax\tabsent\tbusy p50\tp99\tmax\tabsent\tnative-equivalent p99, quiet\tbusy")
	for _, r := range results {
		if r.Method == None {
			continue
		}
		fmt.Fprintf(t, "%s\t%s\t%s\t%.1f\t%.1f\t%.1f\t%d\t%.1f\t%.1f\t%.1f\t%d\t%.2f\t%.2f\n", r.Method, r.Kernel, r.Clock,
			r.Quiet.P50, r.Quiet.P99, r.Quiet.Max, r.Quiet.Missing, r.Busy.P50, r.Busy.P99, r.Busy.Max, r.Busy.Missing,
			r.EstimateNative(r.Quiet.P99, hostRoundTripUS), r.EstimateNative(r.Busy.P99, hostRoundTripUS))
	}
	fmt.Fprintln(t, "\nthe same beside a crowd\tkernel\tclock\tothers a second\tp50\tp90\tp99\tmax\tabsent")
	for _, r := range results {
		if r.HeavyRate > 0 {
			fmt.Fprintf(t, "%s\t%s\t%s\t%.0f\t%.1f\t%.1f\t%.1f\t%.1f\t%d\n", r.Method, r.Kernel, r.Clock, r.HeavyRate,
				r.Heavy.P50, r.Heavy.P90, r.Heavy.P99, r.Heavy.Max, r.Heavy.Missing)
		}
	}
	reportLosses(t, "lost at a power cut, by age", results, func(r *Result) []AgeClass { return r.Ages })
	reportLosses(t, "the same beside a crowd", results, func(r *Result) []AgeClass { return r.HeavyAges })
	fmt.Fprintln(t, "\nprocessor time a connection, µs\tkernel\tclock\tmachine\tbeyond the load itself\tof it both daemons\tguest's ping-pong")
	for _, r := range results {
		fmt.Fprintf(t, "%s\t%s\t%s\t%.0f\t%.0f\t%.0f\t%.0f\n", r.Method, r.Kernel, r.Clock, r.MachineUS, r.MachineUS-baselineCPU(results, r), r.DaemonsUS, r.RoundTripUS)
	}
	if err := t.Flush(); err != nil {
		return err
	}
	_, err := fmt.Fprintf(w, "\nthe machine's ping-pong takes %.1f µs\n", hostRoundTripUS)
	return err
}

// reportLosses writes a table of the connections that power cuts have lost.
func reportLosses(t io.Writer, title string, results []*Result, agesOf func(*Result) []AgeClass) {
	fmt.Fprintf(t, "\n%s\tkernel\tclock\t< 50 ms\t< 200 ms\t< 1 s\t< 3 s\tolder\thalf open, older than 50 ms\n", title)
	for _, r := range results {
		if r.Method == None || agesOf(r) == nil {
			continue
		}
		fmt.Fprintf(t, "%s\t%s\t%s", r.Method, r.Kernel, r.Clock)
		var half AgeClass
		for i, c := range agesOf(r) {
			fmt.Fprintf(t, "\t%d of %d", c.Lost, c.Open)
			if i > 0 {
				half.HalfOpen += c.HalfOpen
				half.HalfOpenLost += c.HalfOpenLost
			}
		}
		fmt.Fprintf(t, "\t%d of %d\n", half.HalfOpenLost, half.HalfOpen)
	}
}
