package console

import (
	"fmt"
	"testing"
	"time"

	"saru/internal/saru/api"
)

func recordPackets(h *trafficHistory, director string, r reading) {
	st := &api.Status{
		Engine: api.EngineStatus{LastHeartbeatNumber: r.heartbeat},
		Shares: []api.ShareSummary{{Share: api.ShareStatus{ID: 1}, Filter: api.FilterStatus{AcceptedPackets: r.count, TimesReplaced: r.timesReplaced}}},
	}
	h.record(&api.ClusterStatus{Directors: []api.DirectorReport{{Name: director, Status: st, ReceivedAt: r.at}, {Name: "dead"}}}, r.at)
}

func TestRatesHaveGapsWhereTheyAreUnknown(t *testing.T) {
	at := func(second int64) time.Time { return time.Unix(second, 0) }
	for name, c := range map[string]struct {
		third reading
		now   int64
		want  string
	}{
		"steady":                    {reading{at(6), 900, 3, 0}, 6, "200 [[[6 100] [3 100] [0 200]]]"},
		"one reading is missing":    {reading{at(9), 900, 3, 0}, 9, "100 [[[9 100] [6 100] [0 100]]]"},
		"the counter falls":         {reading{at(6), 7, 3, 0}, 6, "unknown [[[6 100] [3 100]]]"},
		"a restart and much more":   {reading{at(6), 9000, 1, 0}, 6, "unknown [[[6 100] [3 100]]]"},
		"the filter was replaced":   {reading{at(6), 9000, 3, 1}, 6, "unknown [[[6 100] [3 100]]]"},
		"silence, then an answer":   {reading{at(60), 9000, 3, 0}, 60, "unknown [[[60 100] [57 100]]]"},
		"the director stays silent": {reading{at(6), 900, 3, 0}, 20, "unknown [[[20 100] [17 100] [14 200]]]"},
	} {
		var h trafficHistory
		for _, r := range []reading{{at(0), 0, 1, 0}, {at(3), 300, 2, 0}, c.third} {
			recordPackets(&h, "d1", r)
		}
		s, current := h.view(at(c.now)).Series[0], "unknown"
		if s.Current != nil {
			current = fmt.Sprint(*s.Current)
		}
		if got := fmt.Sprint(current, " ", s.Lines); got != c.want {
			t.Errorf("%s: %s, want %s", name, got, c.want)
		}
	}
}

func TestLineGoesOnAfterAReset(t *testing.T) {
	var h trafficHistory
	for i, count := range []uint64{0, 30, 0, 60} {
		recordPackets(&h, "d1", reading{at: time.Unix(int64(3*i), 0), count: count})
	}
	if got, want := fmt.Sprint(h.view(time.Unix(9, 0)).Series[0].Lines), "[[[9 10] [6 10]] [[3 20] [0 20]]]"; got != want {
		t.Errorf("%s, want %s", got, want)
	}
}

func TestTrafficHistoryIsBounded(t *testing.T) {
	var h trafficHistory
	now := time.Unix(0, 0)
	for i := range 10 * samplesKept {
		now = now.Add(sampleInterval)
		recordPackets(&h, "d1", reading{at: now, count: uint64(i)})
		recordPackets(&h, fmt.Sprint("renamed", i), reading{at: now})
	}
	if rates := len(h.seriesByID[seriesID{"d1", 1}].rates); rates != samplesKept || len(h.seriesByID) > samplesKept+2 {
		t.Errorf("%d rates, %d series", rates, len(h.seriesByID))
	}
	for i := range 2 * maxSeries {
		h.addReading(seriesID{"d2", i}, reading{at: now})
	}
	if len(h.seriesByID) != maxSeries {
		t.Errorf("%d series", len(h.seriesByID))
	}
}
