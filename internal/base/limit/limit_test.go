package limit

import (
	"context"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"
)

// A burst goes through at once, then one call after each interval. An idle time restores one
// burst and no more. Cancelled callers give their turns back.
func TestRateLimiterWaitAllowsBurstThenSteadyRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := RateLimiter{Interval: 100 * time.Millisecond, Burst: 5}
		took := func(calls int) time.Duration {
			start := time.Now()
			for range calls {
				if !p.Wait(t.Context()) {
					t.Fatal("the context has not ended")
				}
			}
			return time.Since(start)
		}
		if d := took(5); d != 0 {
			t.Errorf("a burst took %v", d)
		}
		if d := took(50); d != 5*time.Second {
			t.Errorf("50 calls more took %v, want 5s", d)
		}
		if n := p.Delayed(); n != 50 {
			t.Errorf("%d were delayed, want 50", n)
		}
		time.Sleep(time.Hour)
		if d := took(6); d != 100*time.Millisecond {
			t.Errorf("one more than a burst took %v after an hour", d)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		if p.Wait(ctx) {
			t.Error("the end of its context does not end a wait")
		}
		start := time.Now()
		gone, cancel := context.WithCancel(t.Context())
		for range 1000 {
			go p.Wait(gone)
		}
		synctest.Wait()
		cancel()
		synctest.Wait()
		if p.Wait(t.Context()); time.Since(start) > 200*time.Millisecond {
			t.Errorf("a caller waited for %v, behind a thousand that had gone away", time.Since(start))
		}
	})
}

// A call that Allow refuses takes no turn from later callers.
func TestRefusedAllowCallUsesNoToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := RateLimiter{Interval: 100 * time.Millisecond, Burst: 5}
		allowed := func(calls int) (n int) {
			for range calls {
				if p.Allow() {
					n++
				}
			}
			return n
		}
		if n := allowed(50); n != 5 || p.Delayed() != 45 {
			t.Errorf("%d of 50 allowed, %d counted as refused", n, p.Delayed())
		}
		time.Sleep(200 * time.Millisecond)
		if n := allowed(50); n != 2 {
			t.Errorf("%d allowed after 200 ms, want 2", n)
		}
	})
}

func TestZeroRateLimiterDelaysNobody(t *testing.T) {
	var p RateLimiter
	for range 1000 {
		if !p.Wait(t.Context()) || p.Delayed() != 0 {
			t.Fatal("the zero value delays")
		}
	}
}

// Unknown hosts are bounded by address and in total. A known host is bounded by its address
// alone.
type closerFunc func()

func (f closerFunc) Close() error { f(); return nil }

func TestConnLimiterClosesTheOldestAndKeepsRoomForKnownHosts(t *testing.T) {
	g := ConnLimiter{MaxFromUnknownHosts: 4, MaxPerUnknownAddr: 2, MaxPerKnownAddr: 3}
	closed := ""
	admit := func(name string, host byte, unknown bool, displaces string) (release func()) {
		t.Helper()
		closed = ""
		release = g.Admit(ConnOrigin{netip.AddrFrom4([4]byte{10, 9, 0, host}), unknown}, closerFunc(func() { closed += name }))
		if closed != displaces {
			t.Errorf("%s displaced %q, want %q", name, closed, displaces)
		}
		return release
	}
	authenticate := admit("known 1", 5, false, "")
	admit("a", 2, true, "")
	endEvicted := admit("b", 1, true, "")
	admit("c", 1, true, "")
	admit("d", 1, true, "b")
	endEvicted()
	admit("e", 3, true, "")
	admit("f", 4, true, "a")
	admit("known 2", 5, false, "")
	admit("known 3", 5, false, "")
	authenticate()
	authenticate()
	admit("known 4", 5, false, "")
	admit("known 5", 5, false, "known 2")
	if n := g.Evicted(); n != 3 {
		t.Errorf("%d evicted, want 3", n)
	}
}
