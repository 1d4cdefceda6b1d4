package conntable

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"
)

// referenceDigests computes the digests at horizon directly from all applied records.
func referenceDigests(applied []Record, horizon uint64) (d Digests) {
	tick := int64(horizon>>horizonTickBits) - 1
	newest := map[Key]Record{}
	for _, r := range applied {
		if int64(r.Version.Clock>>horizonTickBits) <= tick && r.Version.Compare(newest[r.Key].Version) > 0 {
			newest[r.Key] = r
		}
	}
	for _, r := range newest {
		if tm := digestTermOf(keyHash(&r.Key), r.Version, r.Timeout); tick < tm.leaveTick {
			d[SliceOf(&r.Key)] ^= tm.recordHash
		}
	}
	return d
}

func TestDigestsDescribeTableAsOfPastHorizon(t *testing.T) {
	checkInVirtualTime(t, func(t *rapid.T) error {
		tab, clock := New(1000), NewClock(1)
		var applied []Record
		for range rapid.IntRange(1, 200).Draw(t, "steps") {
			for range rapid.IntRange(0, 5).Draw(t, "updates") {
				r := Record{Connection: drawConnection(t), Version: clock.Next()}
				r.Timeout = time.Duration(rapid.SampledFrom([]int{3, 10, 30, 60, 300, 900, 86400, 400 * 86400}).Draw(t, "timeout")) * time.Second
				r.Remaining = r.Timeout
				r.Version.Clock -= rapid.Uint64Range(0, 2e6).Draw(t, "back")
				if o := tab.Apply(&r, 0).Outcome; o == Added || o == Updated {
					applied = append(applied, r)
				}
			}
			time.Sleep(time.Duration(rapid.IntRange(0, 20_000).Draw(t, "ms")) * time.Millisecond)
			tab.Expire()
			if rapid.Bool().Draw(t, "ask") {
				h := clock.Now() - rapid.Uint64Range(0, 8e6).Draw(t, "age")
				var d Digests
				if tab.Digests(h, &d) && d != referenceDigests(applied, h) {
					return fmt.Errorf("the digest at %d is not that of %+v", h, applied)
				}
			}
		}
		return nil
	})
}

// A link carries one table's updates to another table, with a delay but in order.
type link struct {
	to   *Table
	refs []Ref
	// queuedAt is when the first of refs was queued.
	queuedAt time.Time
	inFlight []inFlightRecord
	// lastDueAt is when the last record in flight arrives.
	lastDueAt time.Time
}

type inFlightRecord struct {
	rec     Record
	at, due time.Time
}

func (l *link) push(res Result) {
	if res.Queued == 0 {
		return
	}
	if len(l.refs) == 0 {
		l.queuedAt = time.Now()
	}
	l.refs = append(l.refs, res.Ref)
}

func (l *link) flush(tab *Table, delay func() time.Duration) {
	for _, ref := range l.refs {
		var r Record
		if tab.Take(ref, ToPeers, &r) {
			if due := time.Now().Add(delay()); due.After(l.lastDueAt) {
				l.lastDueAt = due
			}
			l.inFlight = append(l.inFlight, inFlightRecord{r, time.Now(), l.lastDueAt})
		}
	}
	l.refs = l.refs[:0]
}

func (l *link) deliver() {
	l.inFlight = slices.DeleteFunc(l.inFlight, func(s inFlightRecord) bool {
		if s.due.After(time.Now()) {
			return false
		}
		s.rec.Remaining -= time.Since(s.at)
		l.to.Apply(&s.rec, 0)
		return true
	})
}

// An owner is the node that had a connection's packets last.
type owner struct {
	node int
	at   time.Time
}

// takeOver reports whether node n may update k, and if so makes n its owner. A connection does
// not move to another node while an update of it is in flight.
func takeOver(owners map[Key]owner, k Key, n int) bool {
	if o, ok := owners[k]; ok && o.node != n && time.Since(o.at) < 4*time.Second {
		return false
	}
	owners[k] = owner{n, time.Now()}
	return true
}

// Two tables make local updates, coalesce them and announce them to each other. Entries close,
// are deleted and expire at different moments. The digests must still be equal at every
// horizon that is older than the longest delay.
func TestDigestsAgreeUnderLoad(t *testing.T) {
	const late = 3 * time.Second
	checkInVirtualTime(t, func(t *rapid.T) error {
		tabs := [2]*Table{New(1000), New(1000)}
		links := [2]*link{{to: tabs[1]}, {to: tabs[0]}}
		clocks := [2]*Clock{NewClock(1), NewClock(2)}
		owners := map[Key]owner{}
		for range rapid.IntRange(1, 300).Draw(t, "steps") {
			n := rapid.IntRange(0, 1).Draw(t, "node")
			clocks[n].Observe(clocks[1-n].Now())
			tab, l := tabs[n], links[n]
			switch rapid.IntRange(0, 4).Draw(t, "what") {
			case 0, 1:
				c := drawConnection(t)
				if !takeOver(owners, c.Key, n) {
					break
				}
				c.Timeout = time.Duration(rapid.SampledFrom([]int{10, 60, 120, 900}).Draw(t, "timeout")) * time.Second
				l.push(tab.Apply(&Record{Connection: c, Version: clocks[n].Next(), Remaining: c.Timeout}, ToPeers))
			case 2:
				k := rapid.SampledFrom(modelKeys).Draw(t, "key")
				var r Record
				if tab.Lookup(k, &r) && r.Remaining < 5*time.Second || !takeOver(owners, k, n) {
					// The tombstone would expire before it arrives.
					break
				}
				l.push(tab.Delete(k, clocks[n].Next(), ToPeers))
			case 3:
				l.flush(tab, func() time.Duration { return time.Duration(rapid.IntRange(0, 2000).Draw(t, "ms")) * time.Millisecond })
			case 4:
				tab.Expire()
			}
			time.Sleep(time.Duration(rapid.SampledFrom([]int{1, 100, 700}).Draw(t, "pass")) * time.Millisecond)
			for i, l := range links {
				l.deliver()
				// No update stays queued for as long as a second.
				if len(l.refs) > 0 && time.Since(l.queuedAt) > 300*time.Millisecond {
					l.flush(tabs[i], func() time.Duration { return 0 })
				}
			}
			h := clocks[0].Now() - uint64(late/time.Microsecond)
			var a, b Digests
			if tabs[0].Digests(h, &a) && tabs[1].Digests(h, &b) {
				if diff := a.Diff(&b); diff.Len() > 0 {
					return fmt.Errorf("slices %v differ at %d", diff, h)
				}
			}
		}
		return nil
	})
}

func TestDigestsAreEqualIfAndOnlyIfContentsAre(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		a, b := New(1000), New(1000)
		now := uint64(time.Now().UnixMicro())
		for range rapid.IntRange(0, 12).Draw(t, "records") {
			r := newRecord(rapid.IntRange(0, 3).Draw(t, "key"), Version{now + rapid.Uint64Range(0, 3).Draw(t, "clock"), 1}, 1, time.Hour)
			to := rapid.IntRange(1, 3).Draw(t, "to")
			if to&1 != 0 {
				a.Apply(r, 0)
			}
			if to&2 != 0 {
				b.Apply(r, 0)
			}
		}
		h := now + 2*HorizonTick
		da, db := digests(t, a, h), digests(t, b, h)
		if same := compareContents(contents(a), contents(b)) == nil; same != (da == db) || same != (da.Sum() == db.Sum()) {
			t.Fatalf("contents equal: %v, digests equal: %v", same, da == db)
		}
		// Exchanging the slices that differ must make the tables equal.
		diff := da.Diff(&db)
		var c Cursor
		recs := make([]Record, 2)
		for n := a.Walk(&c, &diff, recs); n > 0; n = a.Walk(&c, &diff, recs) {
			for i := range n {
				b.Apply(&recs[i], 0)
			}
		}
		c = Cursor{}
		for n := b.Walk(&c, &diff, recs); n > 0; n = b.Walk(&c, &diff, recs) {
			for i := range n {
				if !diff.Has(SliceOf(&recs[i].Key)) {
					t.Fatal("the walk returned another slice")
				}
				a.Apply(&recs[i], 0)
			}
		}
		if digests(t, a, h+HorizonTick) != digests(t, b, h+HorizonTick) || compareContents(contents(a), contents(b)) != nil {
			t.Fatal("not repaired")
		}
	})
}

// An entry that was evicted, or that expired before its full timeout, leaves nothing in the
// digests.
func TestDigestsOmitEvictedAndExpiredEntries(t *testing.T) {
	checkInVirtualTime(t, func(t *rapid.T) error {
		limit := rapid.SampledFrom([]int{5, 1000}).Draw(t, "limit")
		tab, clock := New(limit), NewClock(1)
		for range rapid.IntRange(1, 100).Draw(t, "steps") {
			r := Record{Connection: drawConnection(t), Version: clock.Next(), Deleted: rapid.Bool().Draw(t, "deleted")}
			r.Timeout = time.Duration(rapid.SampledFrom([]int{10, 120, 900, 86400}).Draw(t, "timeout")) * time.Second
			r.Remaining = r.Timeout / time.Duration(rapid.IntRange(1, 10).Draw(t, "part"))
			tab.Apply(&r, 0)
			if tab.Len()+tab.Tombstones() > limit {
				return fmt.Errorf("%d connections and %d tombstones, limit %d", tab.Len(), tab.Tombstones(), limit)
			}
			time.Sleep(time.Duration(rapid.IntRange(0, 20_000).Draw(t, "ms")) * time.Millisecond)
			if rapid.Bool().Draw(t, "tick") {
				tab.Expire()
				var d Digests
				tab.Digests(clock.Now()-2e6, &d)
			}
		}
		// Wait for the wheel's next tick, so that Expire finds every expired entry.
		time.Sleep(wheelSlotDuration - time.Since(tab.createdAt)%wheelSlotDuration)
		tab.Expire()
		fresh := New(limit)
		tab.Each(func(r *Record) bool { return fresh.Apply(r, 0).Outcome == Added })
		h := clock.Now() + HorizonReach
		var a, b Digests
		if !tab.Digests(h, &a) || !fresh.Digests(h, &b) || a != b {
			return fmt.Errorf("the digests are not those of what is there")
		}
		return nil
	})
}
