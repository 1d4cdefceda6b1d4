package api

import (
	"strings"
	"testing"

	"saru/membership"
	"saru/partition"
)

// The level is 0 if all is well, 1 if all clients are served but something is wrong, and 2 if
// some clients are not served. The line gives the reason. These statuses have no verdict, as those
// of a daemon that has not been restarted since an upgrade.
func TestHealthLevelAndReason(t *testing.T) {
	gone := func(st *Status) {
		st.Members[1].State, st.Members[1].OpenBuckets, st.Members[1].StateReason = "unreachable", 0, "no heartbeat for longer than its lease"
	}
	becomeWitness := func(st *Status) {
		st.Node, st.Role, st.Share = "w", "witness", ShareStatus{TotalBuckets: 512}
		st.Members = append([]MemberStatus{{Name: "w", Role: "witness", State: "ready"}}, st.Members...)
	}
	for name, c := range map[string]struct {
		change   func(*Status)
		want     HealthLevel
		wantText string
	}{
		"all is well": {func(*Status) {}, Healthy, "healthy: 2 of 2 directors serve; probes are accepted through each"},
		"a director has left": {func(st *Status) {
			st.Members[0].OpenBuckets, st.Members[1].OpenBuckets, st.Members[1].State = 256, 0, "left"
		}, Degraded, "d2 is stopped"},
		"packets lost long ago": {func(st *Status) {
			st.Filter.PacketsToOwnMAC, st.Filter.RateLimitedFragments, st.Filter.QueueOverrunPackets = 3, 4, 5
		}, Healthy, "2 of 2"},
		"a dead director":        {func(st *Status) { gone(st); st.Members[0].OpenBuckets = 256 }, Degraded, "d2 is unreachable"},
		"its share is not taken": {gone, Degraded, "it is not known whether all clients are served"},
		"this node is degraded":  {func(st *Status) { st.State, st.StateReason = "degraded", "syncd is late" }, Degraded, "d1 is degraded: syncd is late"},
		"nobody serves": {func(st *Status) {
			gone(st)
			st.State, st.StateReason, st.Members[0].OpenBuckets = "degraded", "a tracker fails", 0
		}, ClientsUnserved, "not served: clients get nothing (no director serves); 0 of 2 directors serve"},
		"a director fails clients": {func(st *Status) {
			st.Members[1].ProbeStatus.Result, st.Members[1].ProbeStatus.IsAtFault = "not answered", true
		}, ClientsUnserved, "clients get nothing through d2"},
		"it gave its share away": {func(st *Status) {
			st.Members[0].OpenBuckets, st.Members[1].OpenBuckets = 256, 0
			st.Members[1].ProbeStatus.Result, st.Members[1].ProbeStatus.IsAtFault = "not answered", true
		}, Degraded, "clients would get nothing through d2"},
		"real servers are dead": {func(st *Status) {
			st.Members[0].ProbeStatus.Result, st.Members[1].ProbeStatus.Result = "answered by no real server", "answered by no real server"
		}, ClientsUnserved, "look at the real servers"},
		"no addresses":     {func(st *Status) { st.Share.VIPs = nil }, ClientsUnserved, "no addresses are configured"},
		"syncd has died":   {func(st *Status) { st.SyncdStatus = SyncdGoneMessage }, Degraded, "no syncd answers any more"},
		"no syncd":         {func(st *Status) { st.SyncdStatus = "no syncd answers" }, Healthy, "2 of 2"},
		"a refused reload": {func(st *Status) { st.ReloadError = "saru.toml:7: unknown key" }, Degraded, "saru.toml:7"},
		"another share": {func(st *Status) {
			st.Shares = []ShareSummary{st.ShareSummary(), {State: "ready", Share: ShareStatus{ID: 2, VIPs: []string{"10.9.0.101"}, TotalBuckets: 256}}}
		}, ClientsUnserved, "share 2: clients get nothing"},
		"a director fails another share's clients": {func(st *Status) {
			other := healthyStatus()
			other.Share.ID, other.Members[1].ProbeStatus.Result, other.Members[1].ProbeStatus.IsAtFault = 2, "not answered", true
			st.Shares = []ShareSummary{st.ShareSummary(), other.ShareSummary()}
		}, ClientsUnserved, "share 2: 50 % of the clients get nothing through d2"},
		"another share does not answer": {func(st *Status) {
			st.Shares = []ShareSummary{st.ShareSummary(), {State: "unknown", StateReason: "timeout", Share: ShareStatus{ID: 2}}}
		}, ClientsUnserved, "share 2: clients get nothing here (d1: no answer: timeout)"},
		"a witness of all": {func(st *Status) { becomeWitness(st) }, Healthy, "2 of 2 directors serve"},
		"a witness of nothing": {func(st *Status) {
			st.Members[0].OpenBuckets, st.Members[1].OpenBuckets = 0, 0
			becomeWitness(st)
		}, ClientsUnserved, "0 of 2 directors serve"},
	} {
		st := healthyStatus()
		c.change(st)
		h := st.Health()
		if h.Level != c.want || !strings.Contains(h.Line(), c.wantText) || strings.Contains(h.Line(), "\n") {
			t.Errorf("%s: %d, %q; want %d with %q", name, h.Level, h.Line(), c.want, c.wantText)
		}
	}
}

func TestHealthIsFormattedAsNagiosPluginOutput(t *testing.T) {
	st := healthyStatus()
	h := st.Health()
	const want = "SARU OK - 2 of 2 directors serve; probes are accepted through each | buckets=256;;256:;0;256 directors=2;;;0;2"
	if got := h.NagiosPluginLine(); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	h = Health{Level: ClientsUnserved, Reason: "a|b"}
	if got := h.NagiosPluginLine(); got != "SARU CRITICAL - a/b" {
		t.Errorf("got %q", got)
	}
}

// Buckets that are open on two directors are not reported as a moving share, nor as healthy.
func TestBucketsOpenOnTwoDirectorsShowInStatusAndHealth(t *testing.T) {
	if o := NewBucketOverlapStatus(membership.Overlap{}); o != nil {
		t.Errorf("no overlap is shown as %+v", o)
	}
	st := healthyStatus()
	st.Members[1].OpenBuckets = 256
	st.BucketOverlap = NewBucketOverlapStatus(membership.Overlap{Buckets: partition.FullSet(128), Directors: []string{"d1", "d2"}})
	st.Shares = []ShareSummary{st.ShareSummary()}
	if got, want := st.ClusterVerdict().Summary, "50 % of the clients reach more than one director"; !strings.HasPrefix(got, want) {
		t.Errorf("status begins with %q, want %q", got, want)
	}
	if h := st.Health(); h.Level != ClientsUnserved || !strings.Contains(h.Reason, "d1, d2: these directors do not all hear each other") {
		t.Errorf("health is %q", h.Line())
	}
}
