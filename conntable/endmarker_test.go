package conntable

import (
	"testing"
	"testing/synctest"
	"time"
)

// A node that missed the close keeps the connection until its old deadline. The end marker
// must stay until then.
func TestEndMarkerRefusesRecordsOfClosedConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		clock := NewClock(1)
		tab := New(10)
		tab.RefuseLate(clock, time.Hour)
		tab.SetKeepEndMarkers(true)
		open := newRecord(1, clock.Next(), 1, 900*time.Second)
		tab.Apply(open, 0)
		time.Sleep(time.Second)
		tab.Apply(newRecord(1, clock.Next(), 4, 120*time.Second), 0)
		end := clock.Now()
		var digests, without Digests
		// old returns the record of a node that missed the close.
		old := func() Record {
			r := *open
			r.Remaining -= time.Duration(clock.Now()-r.Version.Clock) * time.Microsecond
			return r
		}
		for _, tc := range []struct {
			after time.Duration
			want  Outcome
		}{{100 * time.Second, Stale}, {130 * time.Second, Ended}, {840 * time.Second, Ended}} {
			time.Sleep(tc.after - time.Duration(clock.Now()-end)*time.Microsecond)
			tab.Expire()
			r := old()
			if got := tab.Apply(&r, 0); got.Outcome != tc.want || got.Prev.Version.Clock > end {
				t.Errorf("%v after the end: %+v, want %v", tc.after, got, tc.want)
			}
			r.Version = IdleVersion(2, r.Timeout-r.Remaining)
			if got := tab.Apply(&r, 0).Outcome; got != tc.want {
				t.Errorf("%v after the end, found in a kernel: %v, want %v", tc.after, got, tc.want)
			}
		}
		horizon := clock.Now()
		if !tab.Digests(horizon, &digests) || digests != without {
			t.Error("an end is in the digests")
		}
		if tab.Len() != 0 || tab.Tombstones() != 1 || tab.Lookup(testKey(1), new(Record)) {
			t.Errorf("%d connections and %d tombstones, want only an end that nobody sees", tab.Len(), tab.Tombstones())
		}
		// Another director has seen packets since the end, so this is a new connection.
		living := newRecord(1, IdleVersion(2, 10*time.Second), 1, 900*time.Second)
		living.Remaining -= 10 * time.Second
		if got := tab.Apply(living, 0).Outcome; got != Added || tab.Len() != 1 || tab.Tombstones() != 0 {
			t.Errorf("a living one: %v, %d connections and %d tombstones", got, tab.Len(), tab.Tombstones())
		}
		time.Sleep(2000 * time.Second)
		tab.Expire()
		if tab.Tombstones() != 0 || tab.Len() != 0 {
			t.Error("something is left of what died by itself")
		}
	})
}

// End markers take at most half of the table, and expire.
func TestEndMarkersUseAtMostHalfTheTable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const limit = 100
		tab, clock := New(limit), NewClock(1)
		tab.SetKeepEndMarkers(true)
		for i := range limit {
			tab.Apply(newRecord(i, clock.Next(), 1, 900*time.Second), 0)
			tab.Apply(newRecord(i, clock.Next(), 4, 10*time.Second), 0)
		}
		time.Sleep(20 * time.Second)
		tab.Expire()
		if got := tab.Tombstones(); got != limit/2 {
			t.Errorf("%d ends are kept, want %d", got, limit/2)
		}
		tab.SetKeepEndMarkers(false)
		time.Sleep(900 * time.Second)
		tab.Expire()
		if got := tab.Tombstones(); got != 0 {
			t.Errorf("%d ends are left", got)
		}
	})
}

// A full table evicts end markers first, however long they would stay.
func TestEndMarkersAreEvictedFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const limit = 1000
		tab, clock := New(limit), NewClock(1)
		tab.SetKeepEndMarkers(true)
		for i := range limit / 2 {
			tab.Apply(newRecord(i, clock.Next(), 1, 900*time.Second), 0)
			tab.Apply(newRecord(i, clock.Next(), 4, 10*time.Second), 0)
		}
		time.Sleep(20 * time.Second)
		tab.Expire()
		if tab.Tombstones() < limit/4 {
			t.Fatalf("%d ends are kept, so this test shows nothing", tab.Tombstones())
		}
		for i := range limit {
			tab.Apply(newRecord(limit+i, clock.Next(), 1, 60*time.Second), 0)
		}
		if got := tab.Len(); got < limit*9/10 {
			t.Errorf("%d connections of %d, and %d ends", got, limit, tab.Tombstones())
		}
	})
}
