package api

import (
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"saru/internal/eventlog"
	"saru/internal/metrics"
)

// healthyStatus returns the status of a director in a healthy cluster of two.
func healthyStatus() *Status {
	return &Status{
		Cluster: "web", Node: "d1", Role: "director", State: "ready", Master: "d2", Epoch: 3<<32 | 7, Quorum: QuorumStatus{"lan", 2, 1}, SyncdStatus: "synced",
		Share:  ShareStatus{VIPs: []string{"10.9.0.100"}, Interface: "eth0", TrafficTarget: "ipvs", HashedField: "src-port", TotalBuckets: 256, OpenBuckets: 128, LeaseMS: 300, LeaseLeftMS: 211.4},
		Filter: FilterStatus{IsIntact: true, AcceptedPackets: 5, DroppedPackets: 4}, Engine: EngineStatus{HasRealtimePriority: true},
		Members: []MemberStatus{
			{Name: "d1", Addr: "10.9.0.2", Role: "director", State: "ready", Weight: 100, OpenBuckets: 128, ProbeStatus: answeredBy("d2")},
			{Name: "d2", Addr: "10.9.0.3", Role: "director", State: "ready", Weight: 100, OpenBuckets: 128, SinceLastHeardMS: 12.3, ProbeStatus: answeredBy("d1")},
		},
		HeartbeatPaths: []HeartbeatPathStatus{{Name: "udp", MessagesSent: 9, MessagesReceived: 8}},
	}
}

func answeredBy(name string) ProbeStatus {
	return ProbeStatus{Result: "answered", ResultChangedAt: time.Now().Add(-5 * time.Minute), ProbingDirectors: []string{name}}
}

func printStatus(t *testing.T, st *Status) string {
	t.Helper()
	var b strings.Builder
	if err := st.Print(&b); err != nil {
		t.Fatal(err)
	}
	return b.String()
}

func TestStatusTextOfHealthyCluster(t *testing.T) {
	const want = `cluster web, seen by d1: all 256 buckets have an acceptor; 2 of 2 directors serve; clients are answered through each

MEMBER  ADDRESS   STATE  WEIGHT  BUCKETS  SHARE                     HEARD      CLIENTS             WHY
d1      10.9.0.2  ready  100     128      ############............  here       answered for 5 min  
d2 *    10.9.0.3  ready  100     128      ############............  12 ms ago  answered for 5 min  

master  d2, epoch 3.7; quorum lan, 2 heard
share   10.9.0.100 on eth0, target ipvs; 128 of 256 buckets here, by src-port
lease   300 ms, 211.4 ms left
filter  accepted 5, dropped 4, silenced 0 packets; replaced 0 times
syncd   synced
path    udp    sent 9, received 8, refused 0, unsent 0
`
	if got := printStatus(t, healthyStatus()); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}

// Faults come first in the text, with their consequences.
func TestStatusTextListsFaults(t *testing.T) {
	for name, c := range map[string]struct {
		change   func(*Status)
		wantText []string
	}{
		"a member is gone": {func(st *Status) {
			st.Members[1].State, st.Members[1].OpenBuckets, st.Members[1].StateReason = "unreachable", 0, "no heartbeat for longer than its lease"
		}, []string{"128 of 256 buckets have NO ACCEPTOR; 1 of 2 directors serve", "d2 *    10.9.0.3  unreachable", "no heartbeat for longer"}},
		"nobody serves": {func(st *Status) {
			st.State, st.StateReason, st.Members[0].OpenBuckets, st.Members[1].OpenBuckets = "fenced", "no carrier on the share's interface", 0, 0
		}, []string{"NOBODY serves any of the 256 buckets", "! this node is fenced: no carrier"}},
		"clients get nothing": {func(st *Status) {
			st.Members[1].ProbeStatus = ProbeStatus{Result: "not answered", ResultChangedAt: time.Now().Add(-7 * time.Second), ProbingDirectors: []string{"d1", "d3"}, IsAtFault: true}
		}, []string{"2 of 2 directors serve; clients get NOTHING through d2\n", "! clients get nothing through d2 for 7 s: connections from d1 and d3 are not answered there"}},
		"a firewall on one": {func(st *Status) {
			st.Members[0].ProbeStatus.Result, st.Members[1].ProbeStatus = "reached", ProbeStatus{Result: "unclear", ResultChangedAt: time.Now().Add(-7 * time.Second), ProbingDirectors: []string{"d1"}}
		}, []string{"! d2 has answered nothing for 7 s, not even at a closed port, and others do"}},
		"a broken configuration": {
			func(st *Status) { st.ReloadError = "saru.toml:7: unknown key" },
			[]string{"! the last reload was refused, and the old configuration stays in force: saru.toml:7: unknown key"},
		},
		"frozen":      {func(st *Status) { st.PlannedMovesFrozen = true }, []string{"! planned moves are stopped until 'saru unfreeze'"}},
		"a flush":     {func(st *Status) { st.Filter.IsIntact = false }, []string{"! another program changed the packet filter"}},
		"no lease":    {func(st *Status) { st.Share.LeaseLeftMS = 0 }, []string{"! 128 buckets are open here without a lease"}},
		"no priority": {func(st *Status) { st.Engine.HasRealtimePriority = false }, []string{"! the engine has no real-time priority"}},
		"old ARP": {
			func(st *Status) { st.Filter.PacketsToOwnMAC, st.Filter.LastSenderToOwnMAC = 3, "02:00:00:00:00:07" },
			[]string{"! 3 packets came to this node's own MAC, last from 02:00:00:00:00:07"},
		},
		"fragments": {func(st *Status) { st.Filter.RateLimitedFragments = 392 }, []string{"! 392 fragments were dropped by the rate limit share.fragments"}},
		"storm control": {
			func(st *Status) { st.LANFaults = []string{"only 70 % of the bytes come here"} },
			[]string{"! only 70 % of the bytes come here"},
		},
		"a small share": {func(st *Status) { st.Members[0].OpenBuckets, st.Members[1].OpenBuckets = 1, 255 }, []string{"1        #......................."}},
		"changes": {func(st *Status) {
			st.RecentEvents = []eventlog.Event{{Time: time.Now().Add(-90 * time.Second), Kind: "moved", Text: "epoch 3.7: 0-127 from d3 to d2: d3 drains"}}
		}, []string{"LAST CHANGES", "90 s ago", "from d3 to d2: d3 drains"}},
	} {
		st := healthyStatus()
		c.change(st)
		got := printStatus(t, st)
		for _, wantText := range c.wantText {
			if !strings.Contains(got, wantText) {
				t.Errorf("%s: %q is not in\n%s", name, wantText, got)
			}
		}
		if troubles := strings.Count(got, "! "); strings.HasPrefix(c.wantText[len(c.wantText)-1], "!") != (troubles == 1) {
			t.Errorf("%s: %d troubles in\n%s", name, troubles, got)
		}
	}
}

func TestStatusIsExportedAsMetrics(t *testing.T) {
	st := healthyStatus()
	w := httptest.NewRecorder()
	metrics.Handler("saru", func(s *metrics.Sink) error { st.Scrape(s); return nil }).ServeHTTP(w, httptest.NewRequest("GET", "/metrics", nil))
	for _, want := range []string{
		"saru_state{state=\"ready\"} 1\n", "saru_accepted_packets_total 5\n", "saru_path_sent_total{path=\"udp\"} 9\n",
	} {
		if !strings.Contains(w.Body.String(), want) {
			t.Errorf("%q is not in:\n%s", want, w.Body.String())
		}
	}
}
