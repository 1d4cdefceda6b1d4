package api

import (
	"fmt"
	"strings"
	"testing"

	"saru/internal/saru/verdict"
)

// newSpreadStatus returns the status of a pair whose first director has the only virtual IP.
func newSpreadStatus() *Status {
	st := &Status{Node: "d1", State: "ready"}
	st.Share = ShareStatus{
		VIPs: []string{"10.9.0.100"}, Mode: "spread", TotalBuckets: 2048, OpenBuckets: 1024,
		Spread: &SpreadStatus{Addresses: []DealtAddress{{Addr: "10.9.0.100", Director: "d1"}}},
	}
	st.Members = []MemberStatus{{Name: "d1", State: "ready", OpenBuckets: 1024}, {Name: "d2", State: "ready", OpenBuckets: 1024}}
	return st
}

func TestVerdictCountsNoBucketsInModeSpread(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*Status)
		level  verdict.Level
		want   string
	}{
		"buckets without an address are closed": {func(st *Status) { st.Members[1].OpenBuckets = 0 }, verdict.Healthy, ""},
		"an address has no director": {func(st *Status) {
			st.Members[0].OpenBuckets = 0
			st.Share.Spread.Addresses[0].Director = ""
		}, verdict.NotServed, "no director answers for 10.9.0.100"},
		"two directors have a bucket": {func(st *Status) {
			st.BucketOverlap = &BucketOverlapStatus{OverlappingBuckets: 1024, Directors: []string{"d1", "d2"}}
		}, verdict.Degraded, "may alternate"},
		"probes fail through one": {func(st *Status) {
			st.Members[0].ProbeStatus.IsAtFault = true
			st.Members[1].ProbeStatus.Result = ProbeResultServing
		}, verdict.NotServed, "clients get nothing through d1"},
	} {
		st := newSpreadStatus()
		c.change(st)
		v := verdict.Decide(NewVerdictInput(st))
		text := fmt.Sprintf("%s %+v", v.Summary, v.Problems)
		if v.Level != c.level || !strings.Contains(text, c.want) || strings.Contains(text, "%") {
			t.Errorf("%s: %v: %s", name, v.Level, text)
		}
	}
}
