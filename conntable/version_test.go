package conntable

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestClockIsMonotonicAndFollowsObservedReadings(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := NewClock(7)
		a, b := c.Next(), c.Next()
		if b.Compare(a) <= 0 || a.Node != 7 {
			t.Errorf("%+v then %+v", a, b)
		}
		c.Observe(b.Clock + 1e9)
		if d := c.Next(); d.Clock != b.Clock+1e9+1 {
			t.Errorf("after hearing of %d: %d", b.Clock+1e9, d.Clock)
		}
		c.Observe(MaxClock + 1)
		if c.Now() > MaxClock {
			t.Error("an absurd clock was believed")
		}
		ahead := c.Now()
		time.Sleep(2000 * time.Second)
		if d := c.Next(); d.Clock-ahead < 2e9-10 || d.Clock-ahead > 2e9+10 {
			t.Errorf("2000 s after %d: %d", ahead, d.Clock)
		}
		if f := FoundVersion(7, 15*time.Minute); f.Compare(a) >= 0 || f.Compare(FoundVersion(7, time.Minute)) <= 0 {
			t.Errorf("found: %+v", f)
		}
		for _, idle := range []time.Duration{-time.Second, 0, time.Minute, 1 << 62} {
			if f := IdleVersion(7, idle); f.Clock == 0 || f.Clock >= LiveClock || f.Compare(IdleVersion(7, idle-time.Second)) > 0 {
				t.Errorf("found, idle for %v: %+v", idle, f)
			}
		}
	})
}

func TestUpdateKeepsVersionOfUnannouncedEntry(t *testing.T) {
	// The two clock values are in different ticks.
	const first, second = 1<<50 - 10, 1<<50 + 10
	for _, c := range []struct {
		name    string
		between func(tab *Table, ref Ref)
		next    Version
		want    uint64
	}{
		{"still waiting", func(*Table, Ref) {}, Version{second, 1}, first},
		{"taken", func(tab *Table, ref Ref) { tab.Take(ref, ToPeers, &Record{}) }, Version{second, 1}, second},
		{"read by a walk", func(tab *Table, _ Ref) { tab.Each(func(*Record) bool { return true }) }, Version{second, 1}, second},
		{"of another node", func(*Table, Ref) {}, Version{second, 2}, second},
		{"in the same tick", func(*Table, Ref) {}, Version{first + 5, 1}, first + 5},
		{"much later", func(*Table, Ref) {}, Version{first + HorizonTick, 1}, first + HorizonTick},
	} {
		tab := New(10)
		res := tab.Apply(newRecord(1, Version{first, 1}, 1, time.Hour), ToPeers)
		c.between(tab, res.Ref)
		tab.Apply(newRecord(1, c.next, 2, time.Hour), ToPeers)
		var r Record
		if !tab.Lookup(testKey(1), &r) || r.State != 2 || r.Version != (Version{c.want, c.next.Node}) {
			t.Errorf("%s: %+v in state %d, want clock %d in state 2", c.name, r.Version, r.State, uint64(c.want))
		}
	}
}

// An update with the shared version replaces an unannounced state. It does not replace a state
// that was taken from the queue, or read by a walk.
func TestUpdateWithSameVersionIsAcceptedOnlyUntilAnnounced(t *testing.T) {
	clock := NewClock(1)
	v := clock.Shared()
	if w := clock.Shared(); w != v {
		t.Fatalf("shared %v, then %v", v, w)
	}
	clock.ResetShared()
	if w := clock.Shared(); w.Compare(v) <= 0 {
		t.Fatalf("%v after %v and a turn", w, v)
	}
	for _, c := range []struct {
		name    string
		between func(*Table, Ref)
		want    Outcome
	}{
		{"unannounced", func(*Table, Ref) {}, Updated},
		{"announced", func(tab *Table, ref Ref) { var r Record; tab.Take(ref, ToPeers, &r) }, Same},
		{"walked", func(tab *Table, _ Ref) { tab.Each(func(*Record) bool { return true }) }, Same},
	} {
		tab := New(10)
		r := sampleRecord(1)
		r.Version = v
		ref := tab.Apply(&r, ToPeers).Ref
		c.between(tab, ref)
		r.State, r.Timeout = 4, 120*time.Second
		if got := tab.Apply(&r, ToPeers).Outcome; got != c.want {
			t.Errorf("%s: %v, want %v", c.name, got, c.want)
		}
		var out Record
		if tab.Lookup(r.Key, &out); (out.State == 4) != (c.want == Updated) {
			t.Errorf("%s: state %d", c.name, out.State)
		}
		var d, want Digests
		h := v.Clock&^(HorizonTick-1) + HorizonTick
		tab.Digests(h, &d)
		fresh := New(10)
		fresh.Apply(&out, 0)
		fresh.Digests(h, &want)
		if d != want {
			t.Errorf("%s: digests differ from those of what is there", c.name)
		}
	}
}
