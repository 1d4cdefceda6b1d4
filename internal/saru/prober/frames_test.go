package prober

import (
	"testing"

	"saru/internal/daemon/gossip"
)

func TestReportFrameMustEchoCurrentChallenge(t *testing.T) {
	heard := map[string]*bucketHistory{"d1": {}, "d2": {}}
	box := func(share int, self, token string) *reportExchange {
		return &reportExchange{share, self, token, map[string]reportFrame{}}
	}
	d1, d2 := box(1, "d1", "a"), box(1, "d2", "b")
	if b := d1.frameFor("d2", true, "news"); b != nil {
		t.Errorf("%s is sent while gossip works", b)
	}
	d1.receive(0, d2.frameFor("d1", false, ""), heard)
	answer := d1.frameFor("d2", true, "news")
	for name, m := range map[string]*reportExchange{"the asker": d2, "its next run": box(1, "d2", "c"), "another share": box(2, "d2", "b")} {
		m.receive(0, answer, heard)
		want := ""
		if m == d2 {
			want = "news"
		}
		if got := m.reportsFrom("d1", nil); got != want {
			t.Errorf("%s has %q, want %q", name, got, want)
		}
	}
}

func TestLastReportFrameCountsOnlyUntilGossipDelivers(t *testing.T) {
	last := reportFrame{Answers: "a", Bulletin: "from the frame"}
	e := reportExchange{challenge: "a", lastFrameByDirector: map[string]reportFrame{"d2": last}}
	for _, c := range []struct {
		name  string
		peers map[string]gossip.Peer
		want  string
	}{
		{"gossip is blocked", nil, "from the frame"},
		{"too long for gossip", map[string]gossip.Peer{"d2": {ReportDigest: "x"}}, "from the frame"},
		{"gossip is back", map[string]gossip.Peer{"d2": {ProbeResults: "from gossip", ReportDigest: "x"}}, "from gossip"},
		{"gossip fails again, and the frame is outdated", nil, ""},
	} {
		if got := e.reportsFrom("d2", c.peers); got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

func TestReportsThatGossipDropsAreRequestedInFrames(t *testing.T) {
	peers := map[string]gossip.Peer{"short": {ProbeResults: "0-w/  1", ReportDigest: "x"}, "too long": {ReportDigest: "x"}, "0.1.0": {}}
	peers["TCP only"] = gossip.Peer{ProbeResults: "0-w/  1", ReportDigest: "x", HasFailedPing: true}
	peers["0.1.0, TCP only"] = gossip.Peer{HasFailedPing: true}
	for name, want := range map[string]bool{"short": true, "too long": false, "0.1.0": true, "blocked": false, "TCP only": false, "0.1.0, TCP only": true} {
		if got := doesGossipDeliverReports(peers, name); got != want {
			t.Errorf("%s: gossip delivers the reports: %v, want %v", name, got, want)
		}
	}
}
