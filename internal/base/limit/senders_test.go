package limit

import (
	"net/netip"
	"testing"
	"time"
)

// A sender that is too fast gets exactly the configured rate, whatever the gaps between its
// messages.
func TestSenderLimiterAllowsConfiguredRate(t *testing.T) {
	from := netip.MustParseAddr("10.0.0.9")
	const step, burst = time.Second / 32, 64
	for _, every := range []time.Duration{time.Millisecond, step * 2 / 3, step * 99 / 100} {
		l := SenderLimiter{Interval: step, Burst: burst}
		start := time.Now()
		now, got := start, 0
		const long = time.Minute
		for ; now.Sub(start) < long; now = now.Add(every) {
			if l.Allow(from, now) {
				got++
			}
		}
		want := min(burst+int(long/step), int(long/every))
		if got < want-1 || got > want+1 {
			t.Errorf("one each %v for %v: %d let through, want %d", every, long, got, want)
		}
		// After an idle time the sender gets one burst, and no more.
		now, got = now.Add(time.Hour), 0
		for range 2 * burst {
			if l.Allow(from, now) {
				got++
			}
		}
		if got != burst {
			t.Errorf("after a rest %d let through at once, want %d", got, burst)
		}
	}
}

// A flood from one address does not block other addresses, although there are fewer buckets
// than addresses.
func TestFloodingSenderDoesNotBlockOthers(t *testing.T) {
	l, now := SenderLimiter{Interval: time.Second, Burst: 1000}, time.Now()
	at := func(i int) netip.Addr { return netip.AddrFrom4([4]byte{10, 0, byte(i >> 8), byte(i)}) }
	for range 2 * l.Burst {
		l.Allow(at(0), now)
	}
	refused := 0
	for i := range 10000 {
		if !l.Allow(at(i+1), now) {
			refused++
		}
	}
	// One address in 16,384 shares both buckets with the flooding one.
	if refused > 10 {
		t.Errorf("%d of 10000 others were refused", refused)
	}
}
