package conntable

import (
	"syscall"
	"testing"
	"time"
)

const million = 1 << 20

// filled is a table of a million entries, shared by the benchmarks that do not change its
// size.
var filled struct {
	tab   *Table
	clock *Clock
}

func filledTable(b *testing.B) (*Table, *Clock) {
	if filled.tab == nil {
		filled.tab, filled.clock = New(2*million), NewClock(1)
		filled.tab.RefuseLate(filled.clock, time.Hour)
		for i := range million {
			r := sampleRecord(i)
			r.Version = filled.clock.Next()
			filled.tab.Apply(&r, 0)
		}
	}
	b.ReportAllocs()
	b.ResetTimer()
	return filled.tab, filled.clock
}

// scatter maps i to a permutation of the numbers below a million.
func scatter(i int) int { return i * 7919 % million }

// reportCPU runs body, and reports the processor time for each of n entries. Unlike elapsed
// time, that is hardly affected by other load.
func reportCPU(b *testing.B, n int, body func()) {
	before := cpuTime(b)
	body()
	b.ReportMetric(float64(cpuTime(b)-before)/float64(n), "cpu-ns/entry")
}

func cpuTime(b *testing.B) time.Duration {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		b.Fatal(err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

func BenchmarkInsert(b *testing.B) {
	clock := NewClock(1)
	b.ReportAllocs()
	for b.Loop() {
		tab := New(million)
		reportCPU(b, million, func() {
			for i := range million {
				r := sampleRecord(i)
				r.Version = clock.Next()
				tab.Apply(&r, 0)
			}
		})
	}
}

func BenchmarkUpdate(b *testing.B) {
	for _, c := range []struct {
		name  string
		state uint16
	}{{"refresh", 1}, {"state", 5}} {
		b.Run(c.name, func(b *testing.B) {
			tab, clock := filledTable(b)
			reportCPU(b, b.N, func() {
				for i := range b.N {
					r := sampleRecord(scatter(i))
					r.Version, r.State = clock.Next(), c.state+uint16(i&1)*(c.state-1)
					if tab.Apply(&r, 0).Outcome != Updated {
						b.Fatal("not updated")
					}
				}
			})
		})
	}
}

func BenchmarkUpdateAndTake(b *testing.B) {
	tab, clock := filledTable(b)
	var out Record
	reportCPU(b, b.N, func() {
		for i := range b.N {
			r := sampleRecord(scatter(i))
			r.Version = clock.Next()
			if !tab.Take(tab.Apply(&r, ToPeers).Ref, ToPeers, &out) {
				b.Fatal("not taken")
			}
		}
	})
}

func BenchmarkLookup(b *testing.B) {
	tab, _ := filledTable(b)
	var out Record
	reportCPU(b, b.N, func() {
		for i := range b.N {
			r := sampleRecord(scatter(i))
			if !tab.Lookup(r.Key, &out) {
				b.Fatal("not there")
			}
		}
	})
}

func BenchmarkStale(b *testing.B) {
	tab, _ := filledTable(b)
	reportCPU(b, b.N, func() {
		for i := range b.N {
			r := sampleRecord(scatter(i))
			r.Version = Version{LiveClock, 1}
			if tab.Apply(&r, 0).Outcome != Stale {
				b.Fatal("not stale")
			}
		}
	})
}

// BenchmarkDelete makes a tombstone and brings the connection back.
func BenchmarkDelete(b *testing.B) {
	tab, clock := filledTable(b)
	reportCPU(b, b.N, func() {
		for i := range b.N {
			r := sampleRecord(scatter(i))
			if tab.Delete(r.Key, clock.Next(), 0).Outcome != Updated {
				b.Fatal("not deleted")
			}
			r.Version = clock.Next()
			tab.Apply(&r, 0)
		}
	})
}

// BenchmarkExpire measures the expiry of a million entries, in a table that has held as many
// before.
func BenchmarkExpire(b *testing.B) {
	tab, clock := New(million), NewClock(1)
	round := func() {
		for i := range million {
			r := sampleRecord(i)
			r.Version = clock.Next()
			tab.Apply(&r, 0)
		}
		tab.createdAt = tab.createdAt.Add(-1000 * time.Second) // time passes
	}
	round()
	tab.Expire()
	b.ReportAllocs()
	b.ResetTimer()
	for range b.N {
		b.StopTimer()
		round()
		b.StartTimer()
		reportCPU(b, million, func() {
			if n := tab.Expire(); n != million {
				b.Fatalf("%d expired", n)
			}
		})
	}
}

func BenchmarkWalk(b *testing.B) {
	tab, _ := filledTable(b)
	recs := make([]Record, 256)
	n := 0
	reportCPU(b, b.N*million, func() {
		for range b.N {
			var c Cursor
			for m := tab.Walk(&c, nil, recs); m > 0; m = tab.Walk(&c, nil, recs) {
				n += m
			}
		}
	})
	if n != b.N*million {
		b.Fatalf("%d returned", n)
	}
}

func BenchmarkWalkSlice(b *testing.B) {
	tab, _ := filledTable(b)
	recs := make([]Record, 256)
	for i := range b.N {
		var in Slices
		in.Add(i % SliceCount)
		var c Cursor
		for tab.Walk(&c, &in, recs) > 0 {
		}
	}
}

// BenchmarkDigests requests the digests of a million entries once a tick, with a thousand
// updates between two requests.
func BenchmarkDigests(b *testing.B) {
	tab, clock := filledTable(b)
	var d Digests
	base := clock.Now() + HorizonTick
	for i := range b.N {
		b.StopTimer()
		now := base + uint64(i)*HorizonTick
		clock.Observe(now + 1000)
		for j := range 1000 {
			r := sampleRecord(scatter(i*1000 + j))
			r.Version = Version{now + uint64(j), 1}
			if tab.Apply(&r, 0).Outcome != Updated {
				b.Fatal("not updated")
			}
		}
		b.StartTimer()
		if !tab.Digests(now-2*HorizonTick, &d) {
			b.Fatal("too late")
		}
	}
}
