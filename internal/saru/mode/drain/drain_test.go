package drain

import (
	"testing"
	"time"

	"saru/internal/saru/verdict"
	"saru/membership"
)

func at(seconds float64) time.Time {
	return time.Unix(1000, 0).Add(time.Duration(seconds * float64(time.Second)))
}

func TestDrainEndsLingerAfterLastPacket(t *testing.T) {
	for name, tc := range map[string]struct {
		now, lastPacket    float64
		isLast, isStopping bool
		want               Progress
	}{
		"the routers need time even without packets": {now: 2, lastPacket: -100},
		"no packet came":                   {now: 3, lastPacket: -100, want: IsComplete},
		"a packet came lately":             {now: 12, lastPacket: 10},
		"the linger is over":               {now: 13, lastPacket: 10, want: IsComplete},
		"the routers never follow":         {now: 30, lastPacket: 30, want: IsStuck},
		"there is nowhere to go":           {now: 3, lastPacket: 3, isLast: true, want: IsStuck},
		"the last director has no clients": {now: 4, lastPacket: 1, isLast: true, want: IsComplete},
		"a stop waits less":                {now: 10, lastPacket: 10, isStopping: true, want: IsStuck},
	} {
		d := Wait{BeganAt: at(0), Linger: 3 * time.Second, IsStopping: tc.isStopping}
		if got := d.Judge(at(tc.now), at(tc.lastPacket), tc.isLast); got != tc.want {
			t.Errorf("%s: %v, want %v", name, got, tc.want)
		}
	}
}

func TestDrainWaitsForLateReportOfSession(t *testing.T) {
	d := Wait{BeganAt: at(0), Linger: 3 * time.Second, SessionDelay: 8 * time.Second}
	for now, want := range map[float64]Progress{7: GoesOn, 8: IsComplete} {
		if got := d.Judge(at(now), at(-100), false); got != want {
			t.Errorf("after %v s: %v, want %v", now, got, want)
		}
	}
}

// A session that opens during the drain ends the packets before it is reported.
func TestDrainWaitsForReportOfSessionThatEndedPackets(t *testing.T) {
	d := Wait{BeganAt: at(0), Linger: 3 * time.Second, SessionDelay: 8 * time.Second}
	for _, tc := range []struct {
		now, lastPacketAt float64
		want              Progress
	}{{8, 5, GoesOn}, {12, 5, GoesOn}, {13, 5, IsComplete}, {30, 30, IsStuck}} {
		if got := d.Judge(at(tc.now), at(tc.lastPacketAt), false); got != tc.want {
			t.Errorf("after %v s, with the last packet at %v s: %v, want %v", tc.now, tc.lastPacketAt, got, tc.want)
		}
	}
}

func TestLastRoutedDirectorWaitsForPartnersSession(t *testing.T) {
	d := Wait{BeganAt: at(0), Linger: 3 * time.Second, IsStopping: true, SessionDelay: 8 * time.Second}
	for now, want := range map[float64]Progress{9: GoesOn, 10: IsStuck} {
		if got := d.Judge(at(now), at(now), true); got != want {
			t.Errorf("after %v s: %v, want %v", now, got, want)
		}
	}
}

func TestOnlyPacketsThatKeepArrivingRaiseAnAlarm(t *testing.T) {
	for name, c := range map[string]struct {
		packets []float64
		now     float64
		want    bool
	}{
		"none":                 {nil, 5, false},
		"the routers' delay":   {[]float64{0, 0.5, 1, 2}, 2, false},
		"a stray packet":       {[]float64{0, 60}, 60, false},
		"a steady flow":        {[]float64{0, 1, 2, 3}, 3, true},
		"a flow that has gone": {[]float64{0, 1, 2, 3}, 9, false},
	} {
		var f Flow
		for _, seconds := range c.packets {
			f.Note(at(seconds))
		}
		if got := f.IsLasting(at(c.now)); got != c.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}

func TestClientsAreStrandedOnlyWhileTheirDirectorIsGone(t *testing.T) {
	var s Stranded
	report := &verdict.Report{Misdirected: &verdict.Misdirected{}}
	check := func(when string, isHeard bool, r *verdict.Report, want int) {
		t.Helper()
		gone := s.Update(at(0), []membership.MemberInfo{{Name: "d1", Heard: isHeard}}, func(string) *verdict.Report { return r })
		if len(gone) != want {
			t.Errorf("%s: got %v", when, gone)
		}
	}
	check("while it forwards", true, report, 0)
	check("while its report is late", true, nil, 0)
	check("when it has gone", false, nil, 1)
	check("when it is back", true, &verdict.Report{}, 0)
	check("when it has gone without clients", false, nil, 0)
	check("while it forwards again", true, report, 0)
	check("when it has gone again", false, report, 1)
	s.Forget("d1")
	check("when its clients have come here", false, report, 0)
	check("while it stops", true, report, 0)
	check("when it has withdrawn the report just before it left", false, &verdict.Report{}, 0)
}

func TestPatienceCountsFromLatestRequest(t *testing.T) {
	w := Wait{BeganAt: at(0), RequestedAt: at(60), Linger: time.Second, IsStopping: true}
	for name, c := range map[string]struct {
		now, lastPacket float64
		want            Progress
	}{
		"after a completed drain": {60, 1, IsComplete},
		"a stray packet":          {60, 59.5, GoesOn},
		"a stale router at first": {69, 69, GoesOn},
		"a stale router at last":  {70, 70, IsStuck},
	} {
		if got := w.Judge(at(c.now), at(c.lastPacket), false); got != c.want {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
}

func TestOnlyAlarmAboutAllClientsLasts(t *testing.T) {
	for name, c := range map[string]struct{ isRouter, hasOtherSenders, expires bool }{
		"the only router": {isRouter: true},
		"a second router": {isRouter: true, hasOtherSenders: true, expires: true},
		"a host":          {expires: true},
	} {
		d := Departure{At: at(0), Misdirected: verdict.Misdirected{IsRouter: c.isRouter}, HasOtherSenders: c.hasOtherSenders}
		if d.IsExpired(at(600)) || d.IsExpired(at(601)) != c.expires {
			t.Errorf("%s: the alarm ends at the wrong time", name)
		}
	}
}
