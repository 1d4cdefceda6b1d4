package conntable

import (
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"
)

func TestEntriesExpireAtTheirNewestDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tab := New(10)
		if got := tab.Apply(newRecord(1, Version{1, 1}, 1, 0), 0).Outcome; got != Late {
			t.Errorf("a record past its deadline: %v", got)
		}
		tab.Apply(newRecord(1, Version{1, 1}, 1, 10*time.Second), 0)
		// This timeout is more than one turn of the wheel.
		tab.Apply(newRecord(2, Version{1, 1}, 1, 5000*time.Second), 0)
		tab.Apply(newRecord(3, Version{1, 1}, 1, 900*time.Second), 0)
		// This connection closes, and so expires sooner.
		tab.Apply(newRecord(3, Version{2, 1}, 4, 5*time.Second), 0)
		tab.Apply(newRecord(4, Version{1, 1}, 1, 5*time.Second), 0)
		// This connection is refreshed, and so expires later.
		tab.Apply(newRecord(4, Version{2, 1}, 1, 900*time.Second), 0)
		for _, step := range []struct{ after, left int }{{4, 4}, {6, 3}, {11, 2}, {899, 2}, {902, 1}, {4999, 1}, {5001, 0}} {
			for time.Since(tab.createdAt) < time.Duration(step.after)*time.Second {
				time.Sleep(time.Second)
				tab.Expire()
			}
			if tab.Len() != step.left {
				t.Errorf("after %d s: %d connections, want %d", step.after, tab.Len(), step.left)
			}
		}
	})
}

func TestExpireCatchesUpAfterLongPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tab := New(1000)
		for i := range 1000 {
			tab.Apply(newRecord(i, Version{1, 1}, 1, time.Duration(i+1)*7*time.Second), 0)
		}
		var r Record
		time.Sleep(7 * time.Second)
		if tab.Lookup(testKey(0), &r) {
			t.Error("an entry is returned after its deadline")
		}
		// The process may have been stopped for this long.
		time.Sleep(2 * time.Hour)
		if n := tab.Expire(); n != 1000 || tab.Len() != 0 {
			t.Errorf("expired %d, left %d", n, tab.Len())
		}
	})
}

func TestTombstoneLastsUntilOldDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tab := New(10)
		old := newRecord(1, Version{1, 1}, 1, 100*time.Second)
		tab.Apply(old, 0)
		time.Sleep(1500 * time.Millisecond)
		tab.Delete(testKey(1), Version{2, 1}, 0)
		var r Record
		if !tab.Lookup(testKey(1), &r) || !r.Deleted || r.Timeout != 99*time.Second {
			t.Errorf("after the deletion: %+v", r)
		}
		if got := tab.Delete(testKey(1), Version{3, 1}, 0).Outcome; got != Late {
			t.Errorf("deleted twice: %v", got)
		}
		if got := tab.Apply(old, 0).Outcome; got != Stale {
			t.Errorf("what was deleted came back: %v", got)
		}
		time.Sleep(100 * time.Second)
		tab.Expire()
		if tab.Tombstones() != 0 {
			t.Error("the tombstone outlived the entry's deadline")
		}
	})
}

func TestExtendMovesOnlyTheDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tab, clock := New(10), NewClock(1)
		v := clock.Next()
		tab.Apply(newRecord(1, v, 1, 100*time.Second), 0)
		h := v.Clock + 2*HorizonTick
		before := digests(t, tab, h)
		time.Sleep(50 * time.Second)
		if !tab.Extend(testKey(1), 100*time.Second) || !tab.Extend(testKey(1), time.Second) {
			t.Error("a living connection was not extended")
		}
		var r Record
		if !tab.Lookup(testKey(1), &r) || r.Remaining != 100*time.Second || r.Version != v {
			t.Errorf("extended to 100 s: %+v", r)
		}
		if digests(t, tab, h) != before {
			t.Error("the digests changed")
		}
		time.Sleep(99 * time.Second)
		if tab.Expire() != 0 {
			t.Error("it died before its new deadline")
		}
		time.Sleep(time.Second)
		if tab.Extend(testKey(1), time.Hour) || tab.Expire() != 1 {
			t.Error("it outlived its new deadline")
		}
		tab.Apply(newRecord(1, clock.Next(), 1, 100*time.Second), 0)
		tab.Delete(testKey(1), clock.Next(), 0)
		if tab.Extend(testKey(1), time.Hour) {
			t.Error("a tombstone was extended")
		}
	})
}

func TestFullTableRefusesNewKeysButUpdatesKnownOnes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tab := New(3)
		for i := range 3 {
			tab.Apply(newRecord(i, Version{1, 1}, 1, time.Minute), 0)
		}
		if got := tab.Apply(newRecord(3, Version{1, 1}, 1, time.Minute), 0).Outcome; got != Full {
			t.Errorf("a fourth of three: %v", got)
		}
		if got := tab.Apply(newRecord(2, Version{2, 1}, 1, time.Hour), 0).Outcome; got != Updated {
			t.Errorf("a known one: %v", got)
		}
		time.Sleep(2 * time.Minute)
		tab.Expire()
		if got := tab.Apply(newRecord(3, Version{1, 1}, 1, time.Minute), 0).Outcome; got != Added {
			t.Errorf("after expiry: %v", got)
		}
	})
}

// keysInOneShard returns n arguments for testKey whose entries compete for room in one shard.
func keysInOneShard(n int) []int {
	var nums []int
	for i := 0; len(nums) < n; i++ {
		if k := testKey(i); SliceOf(&k)%shardCount == 0 {
			nums = append(nums, i)
		}
	}
	return nums
}

func TestFullTableEvictsEntryThatExpiresFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tab := New(3)
		k := keysInOneShard(5)
		tab.Apply(newRecord(k[0], Version{1, 1}, 1, 900*time.Second), 0)
		gone := newRecord(k[1], Version{1, 1}, 1, 20*time.Second)
		gone.Deleted = true
		tab.Apply(gone, 0)
		tab.Apply(newRecord(k[2], Version{1, 1}, 1, 10*time.Second), 0)
		tab.Apply(newRecord(k[2], Version{2, 1}, 1, 900*time.Second), 0) // refreshed
		for _, step := range []struct {
			key  int
			rest time.Duration
			want Outcome
			left []int
		}{
			{k[3], 15 * time.Second, Added, []int{k[0], k[2], k[3]}},
			{k[4], 10 * time.Second, Full, []int{k[0], k[2], k[3]}},
			{k[4], 900 * time.Second, Added, []int{k[0], k[2], k[4]}},
			{k[1], 900 * time.Second, Full, []int{k[0], k[2], k[4]}},
		} {
			if got := tab.Apply(newRecord(step.key, Version{1, 1}, 1, step.rest), 0).Outcome; got != step.want {
				t.Errorf("one that lives %v: %v, want %v", step.rest, got, step.want)
			}
			is := contents(tab)
			for _, i := range step.left {
				if _, ok := is[testKey(i)]; !ok || len(is) != len(step.left) {
					t.Errorf("after one that lives %v: %v", step.rest, is)
				}
			}
		}
		if tab.Evictions() != 2 || tab.Tombstones() != 0 || tab.Len() != 3 {
			t.Errorf("%d shed, %d connections, %d tombstones; want 2, 3 and 0", tab.Evictions(), tab.Len(), tab.Tombstones())
		}
	})
}

func TestRecordOlderThanItsTimeoutIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tab, clock := New(10), NewClock(1)
		tab.RefuseLate(clock, time.Minute)
		old, found := clock.Next(), FoundVersion(1, time.Hour)
		time.Sleep(959 * time.Second)
		if got := tab.Apply(newRecord(1, old, 1, 900*time.Second), 0).Outcome; got != Added {
			t.Errorf("959 s after: %v", got)
		}
		time.Sleep(2 * time.Second)
		if got := tab.Apply(newRecord(2, old, 1, 900*time.Second), 0).Outcome; got != Late {
			t.Errorf("961 s after: %v", got)
		}
		if got := tab.Apply(newRecord(3, found, 1, 900*time.Second), 0).Outcome; got != Added {
			t.Errorf("a found one has no age: %v", got)
		}
	})
}

// An entry that is past its deadline refuses no record, whether or not Expire has dropped it.
func TestEntryReadFromKernelReplacesExpiredEntry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, expired := range []bool{false, true} {
			tab, clock := New(10), NewClock(1)
			tab.Apply(newRecord(1, clock.Next(), 1, time.Second), 0)
			time.Sleep(1100 * time.Millisecond)
			if expired {
				tab.Expire()
			}
			found := newRecord(1, IdleVersion(2, 10*time.Second), 1, 900*time.Second)
			if got := tab.Apply(found, 0).Outcome; got != Added || tab.Len() != 1 {
				t.Errorf("what a peer found in its kernel: %v, %d entries; the old entry was dropped: %v", got, tab.Len(), expired)
			}
		}
	})
}

// Whatever the timeouts and the order of arrival, a full table holds the most important records.
// It reports each of the others that waited in a queue.
func TestFullTableKeepsTheHighestPriorities(t *testing.T) {
	kindsByImportance := [][]func(*Record){
		{func(r *Record) { r.Deleted = true }, func(r *Record) { r.State = 4 }, func(r *Record) { r.Protocol, r.State = 132, 13 }},
		{func(r *Record) { r.State = 3 }},
		{func(r *Record) { r.Protocol, r.State = 17, 0 }},
		{func(*Record) {}, func(r *Record) { r.Template, r.State = true, 0 }, func(r *Record) { r.Protocol, r.State = 132, 8 }},
	}
	for seed := range uint64(100) {
		random := rand.New(rand.NewPCG(seed, 0))
		tab, importance := New(1+random.IntN(80)), map[Key]int{}
		highestShed, shed := 0, 0
		tab.OnUndelivered(func(r Record, _ Queue) {
			highestShed = max(highestShed, importance[r.Key])
			shed++
		})
		for i := 0; len(importance) < 100; i++ {
			r, n := newRecord(i, Version{1, 1}, 1, time.Duration(100+random.IntN(2000))*time.Second), random.IntN(len(kindsByImportance))
			kindsByImportance[n][random.IntN(len(kindsByImportance[n]))](r)
			if SliceOf(&r.Key)%shardCount == 0 {
				importance[r.Key] = n
				tab.Apply(r, ToPeers)
			}
		}
		for k := range contents(tab) {
			if importance[k] < highestShed || shed != 100-tab.Limit() {
				t.Fatalf("seed %d: kept importance %d, and reported %d records up to importance %d", seed, importance[k], shed, highestShed)
			}
		}
	}
}
