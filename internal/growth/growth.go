// Package growth lets tests show that an operation's time does not grow with the size
// of its input.
package growth

import "time"

const rounds = 50

// Ratio returns how many times as long many takes as few. It runs them in turn
// and compares the fastest run of each, which other work on the machine does not
// lengthen. A run should take some microseconds: long enough for the clock, and
// short enough to pass without an interruption.
func Ratio(few, many func()) float64 {
	fastest := [2]time.Duration{1 << 62, 1 << 62}
	for range rounds {
		for i, run := range []func(){few, many} {
			start := time.Now()
			run()
			fastest[i] = min(fastest[i], time.Since(start))
		}
	}
	return float64(fastest[1]) / float64(max(fastest[0], 1))
}
