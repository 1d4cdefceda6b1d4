package conntable

import (
	"testing"
	"time"

	"pgregory.net/rapid"
)

// rankOf computes the rank that the comment of RankedCursor describes.
func rankOf(r *Record, now uint64) int {
	switch {
	case r.Deleted || r.Timeout < minLongLivedTimeout:
		return 2
	case r.Version.Clock < now-uint64(maxActiveRankAge/time.Microsecond):
		return 1
	}
	return 0
}

// A ranked walk returns every entry once, in the order of the ranks. That holds however often
// it is interrupted and resumed from the cursor's binary form.
func TestRankedWalkReturnsEachEntryOnceInRankOrder(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		clock := NewClock(1)
		tab := New(1 << 12)
		tab.RefuseLate(clock, 12*time.Hour)
		now := clock.Now()
		n := rapid.IntRange(0, 2000).Draw(rt, "entries")
		for i := range n {
			// Neither age is near a minute, so that the test's own time does not matter.
			age := []time.Duration{time.Second, 10 * time.Minute}[i%2]
			timeout := []time.Duration{10 * time.Second, 15 * time.Minute, time.Hour}[i%3]
			r := newRecord(i, Version{now - uint64(age/time.Microsecond), 2}, uint16(i%5), timeout)
			r.Deleted = i%7 == 0
			if got := tab.Apply(r, 0).Outcome; got != Added {
				rt.Fatalf("entry %d: %v", i, got)
			}
		}
		seen := map[Key]bool{}
		last := 0
		c := tab.RankedCursor()
		for {
			recs := make([]Record, rapid.IntRange(1, 700).Draw(rt, "room"))
			k := tab.Walk(&c, nil, recs)
			if k == 0 {
				break
			}
			for i := range recs[:k] {
				r := &recs[i]
				if seen[r.Key] {
					rt.Fatalf("%v is returned twice", r.Key)
				}
				seen[r.Key] = true
				if rank := rankOf(r, now); rank < last {
					rt.Fatalf("%+v, of rank %d, comes after one of rank %d", r, rank, last)
				} else {
					last = rank
				}
			}
			var ok bool
			if c, ok = ParseCursor(c.AppendTo(nil)); !ok {
				rt.Fatalf("the walk's own cursor is not read")
			}
		}
		if len(seen) != n {
			rt.Fatalf("%d of %d are returned", len(seen), n)
		}
	})
}

// With any cursor that a peer sends, the walk ends and returns no more entries than the table
// has.
func FuzzParseCursor(f *testing.F) {
	tab := New(1 << 10)
	clock := NewClock(1)
	tab.RefuseLate(clock, 12*time.Hour)
	for i := range 300 {
		tab.Apply(newRecord(i, clock.Next(), 1, time.Hour), 0)
	}
	c := tab.RankedCursor()
	f.Add(c.AppendTo(nil))
	tab.Walk(&c, nil, make([]Record, 100))
	f.Add(c.AppendTo(nil))
	f.Add(make([]byte, CursorSize))
	f.Add([]byte("\xff\xff\xff\xff\xff\xff\xff\xff\x02\x40\xff\xff\xff\xff"))
	f.Fuzz(func(t *testing.T, b []byte) {
		c, ok := ParseCursor(b)
		if !ok {
			return
		}
		recs := make([]Record, 64)
		returned := 0
		for range numRanks * (300/64 + shardCount + 1) {
			n := tab.Walk(&c, nil, recs)
			if n == 0 {
				return
			}
			if returned += n; returned > 300 {
				t.Fatalf("%d returned of 300", returned)
			}
		}
		t.Fatal("the walk does not end")
	})
}

func TestEachVisitsAllOldEntriesDuringInserts(t *testing.T) {
	tab := New(20000)
	for i := range 10000 {
		tab.Apply(newRecord(i, Version{1, 1}, 1, time.Hour), 0)
	}
	seen := map[Key]bool{}
	added := 10000
	tab.Each(func(r *Record) bool {
		seen[r.Key] = true
		if added < 20000 { // yield may use the table
			tab.Apply(newRecord(added, Version{1, 1}, 1, time.Hour), 0)
			added++
		}
		return true
	})
	for i := range 10000 {
		if !seen[testKey(i)] {
			t.Fatalf("entry %d, there from the start, was not returned", i)
		}
	}
}
