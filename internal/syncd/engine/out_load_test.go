package engine

import (
	"math/rand/v2"
	"testing"
	"time"
)

// windowsAt returns the shortest and the longest window of ten seconds of random arrivals, after
// a first second. A burst comes every second.
func windowsAt(seed uint64, perSecond float64, burst uint64, limit time.Duration) (shortest, longest time.Duration) {
	rng, m, start := rand.New(rand.NewPCG(seed, 1)), loadMeter{}, time.Unix(1e6, 0)
	shortest = limit
	for at, nextBurst := time.Duration(0), time.Second; at < 11*time.Second; at += time.Duration(rng.ExpFloat64() / perSecond * 1e9) {
		n := uint64(1)
		if at >= nextBurst {
			n, nextBurst = n+burst, nextBurst+time.Second
		}
		if w := windowFor(m.add(start.Add(at), n), limit); at > time.Second {
			shortest, longest = min(shortest, w), max(longest, w)
		}
	}
	return shortest, longest
}

func TestWindowFollowsTheLoad(t *testing.T) {
	const ms = time.Millisecond
	for _, c := range []struct {
		name            string
		perSecond       float64
		burst           uint64
		limit, from, to time.Duration
	}{
		{"a hundred a second", 100, 0, 50 * ms, 0, 0},
		{"a browser's burst beside them", 100, 12, 50 * ms, 0, 0},
		{"a large burst on an idle director", 10, 40, 50 * ms, 0, 0},
		{"a moderate load", 350, 0, 50 * ms, 5 * ms, 45 * ms},
		{"a heavy load", 1000, 0, 50 * ms, 50 * ms, 50 * ms},
		{"a high limit", 1000, 0, time.Second, 100 * ms, 170 * ms},
		{"no limit to use", 5000, 0, 0, 0, 0},
	} {
		for seed := range uint64(5) {
			if from, to := windowsAt(seed, c.perSecond, c.burst, c.limit); from < c.from || to > c.to {
				t.Errorf("%s, seed %d: windows of %v to %v, want %v to %v", c.name, seed, from, to, c.from, c.to)
			}
		}
	}
}

func TestWindowGrowsWithTheRateAndLeavesTimeToSend(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	for range 10_000 {
		limit, rate := time.Duration(rng.Int64N(int64(time.Second))), rng.ExpFloat64()*1000
		w := windowFor(rate, limit)
		interval, hold := splitWindow(w)
		if w < 0 || w > limit || w > windowFor(rate*1.1, limit) || interval+hold > w*4/5 || hold < interval || w > 0 && interval < sendBatchWindow {
			t.Fatalf("%.0f a second, limit %v: window %v, interval %v, hold %v", rate, limit, w, interval, hold)
		}
	}
}
