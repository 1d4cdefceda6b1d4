package addrlist

import (
	"testing"
	"time"

	"saru/internal/saru/fault"
)

// d1 has served for a day when d2 starts with a mistyped list, or with an address in another share.
func TestNewcomerGivesWayWhateverItsClock(t *testing.T) {
	const address, mistyped = "10.0.0.100/32", "10.0.0.10/32"
	now := time.Unix(1_700_000_000, 0)
	for _, offset := range []time.Duration{0, -48 * time.Hour, 48 * time.Hour, -50 * 365 * 24 * time.Hour} {
		nowOnD2 := now.Add(offset)
		old, fresh := listSince(now.Unix()-86400, address), listSince(nowOnD2.Unix()-10, mistyped)
		givesWay := func(own List, other Director, now time.Time) bool {
			other.ConvertToLocalClock(now.Add(-time.Millisecond), now.Add(time.Millisecond))
			return Compare("own", own, map[string]Director{"other": other}, time.Minute).JoinRule != fault.JoinAlways
		}
		moved := map[int]List{2: listSince(fresh.Since.Unix(), address)}
		if givesWay(old, Director{List: fresh, ListByOtherShare: moved, Now: nowOnD2}, now) {
			t.Errorf("d2's clock is off by %v, and d1 gives way", offset)
		}
		if !givesWay(fresh, Director{List: old, Now: now}, nowOnD2) {
			t.Errorf("d2's clock is off by %v, and d2 does not give way", offset)
		}
	}
}

// If the delay of an answer changed the times, two directors could each find its own list older.
func TestSlowAnswerKeepsTimesOfClockThatAgrees(t *testing.T) {
	d := Director{List: listSince(50), Now: time.Unix(100, 0)}
	if d.ConvertToLocalClock(time.Unix(100, 0), time.Unix(102, 0)); d.Since.Unix() != 50 {
		t.Errorf("the list is in force since %d, want 50", d.Since.Unix())
	}
}
