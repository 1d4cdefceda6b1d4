package prober

import (
	"math/rand/v2"
	"strconv"
	"testing"
	"time"

	"saru/internal/daemon/gossip"
	"saru/internal/saru/fitness/proberules"
)

var heardPair = map[string]*bucketHistory{"d1": {}, "d2": {}}

func newTestExchange(shareID int, name, challenge string) *reportExchange {
	return &reportExchange{shareID: shareID, ownName: name, challenge: challenge, lastFrameByDirector: map[string]reportFrame{}}
}

func TestReportFrameMustEchoCurrentChallenge(t *testing.T) {
	d1, d2 := newTestExchange(1, "d1", "a"), newTestExchange(1, "d2", "b")
	d1.update(0, map[string]gossip.Peer{"d2": {ProbeResults: "text 1"}})
	if b := d1.frameFor("d2", "news"); b != nil {
		t.Errorf("%s is sent while gossip works", b)
	}
	d1.receive(0, d2.frameFor("d1", ""), heardPair)
	answer := d1.frameFor("d2", "news")
	receivers := map[string]*reportExchange{"the asker": d2, "its next run": newTestExchange(1, "d2", "c"), "another share": newTestExchange(2, "d2", "b")}
	for name, m := range receivers {
		m.receive(0, answer, heardPair)
		want := ""
		if m == d2 {
			want = "news"
		}
		if got := m.reportsFrom("d1"); got != want {
			t.Errorf("%s has %q, want %q", name, got, want)
		}
	}
}

func TestLatestReportsWinWhetherFromFrameOrGossip(t *testing.T) {
	gossiping := func(text string, hasFailedPing bool) map[string]gossip.Peer {
		return map[string]gossip.Peer{"d2": {ProbeResults: text, ReportDigest: "x", HasFailedPing: hasFailedPing}}
	}
	e := newTestExchange(1, "d1", "a")
	for _, step := range []struct {
		name        string
		peers       map[string]gossip.Peer
		frame, want string
		wantRequest bool
	}{
		{"gossip works", gossiping("A 1", false), "", "A", false},
		{"UDP fails", gossiping("A 1", true), "B", "B", true},
		{"gossip repeats itself", gossiping("A 2", true), "", "B", true},
		{"UDP is back, but gossip is behind", gossiping("A 2", false), "", "B", true},
		{"gossip has caught up", gossiping("B 4", false), "", "B", false},
		{"UDP fails again", gossiping("B 4", true), "C", "C", true},
		{"the member is gone", nil, "", "C", true},
		{"it is back, with news over TCP", gossiping("D 1", true), "", "D", true},
		{"it is gone again, and its frame is outdated", nil, "", "", true},
		{"a frame comes without gossip", nil, "E", "E", true},
		{"the reports are too long for gossip", gossiping("", false), "", "E", true},
		{"they fit again", gossiping("F 1", false), "", "F", false},
	} {
		e.update(0, step.peers)
		if step.frame != "" {
			e.lastFrameByDirector["d2"] = reportFrame{Answers: "a", Bulletin: step.frame}
		}
		got, hasRequest := e.reportsFrom("d2"), e.frameFor("d2", "") != nil
		if got != step.want || hasRequest != step.wantRequest {
			t.Errorf("%s: reports %q, request %v; want %q, %v", step.name, got, hasRequest, step.want, step.wantRequest)
		}
	}
}

// d2's reports change at random while its gossip fails and returns. Gossip does not repeat what it
// has lost, except in a rare exchange of the whole state.
func TestReportsStayCurrentWhileGossipComesAndGoes(t *testing.T) {
	for seed := range uint64(200) {
		random := rand.New(rand.NewPCG(seed, 0))
		d1, d2 := newTestExchange(1, "d1", "a"), newTestExchange(1, "d2", "b")
		var published, known int
		peer := gossip.Peer{ProbeResults: "0 1"}
		step := func(now time.Duration) (frameOfD1 []byte) {
			d2.update(now, map[string]gossip.Peer{"d1": {ProbeResults: "text 1", HasFailedPing: peer.HasFailedPing}})
			d1.update(now, map[string]gossip.Peer{"d2": peer})
			frameOfD1 = d1.frameFor("d2", "text")
			d2.receive(now, frameOfD1, heardPair)
			d1.receive(now, d2.frameFor("d1", strconv.Itoa(published)), heardPair)
			known, _ = strconv.Atoi(d1.reportsFrom("d2"))
			return frameOfD1
		}
		now := time.Duration(0)
		for ; now < 2*time.Minute; now += proberules.AssessInterval {
			if random.IntN(20) == 0 {
				peer.HasFailedPing = !peer.HasFailedPing
			}
			hasNews := random.IntN(10) == 0
			if hasNews {
				published++
			}
			if hasNews && !peer.HasFailedPing || random.IntN(60) == 0 {
				peer.ProbeResults = strconv.Itoa(published) + " 1"
			}
			step(now)
			if known != published {
				t.Fatalf("seed %d, at %v: d1 has report %d, want %d", seed, now, known, published)
			}
		}
		peer = gossip.Peer{ProbeResults: strconv.Itoa(published) + " 4"}
		step(now)
		if frame := step(now + 2*reportFrameLifetime); frame != nil {
			t.Fatalf("seed %d: %s is sent long after gossip has caught up", seed, frame)
		}
	}
}

func TestReportsThatGossipDropsAreRequestedInFrames(t *testing.T) {
	peers := map[string]gossip.Peer{"short": {ProbeResults: "0-w/  1", ReportDigest: "x"}, "too long": {ReportDigest: "x"}, "0.1.0": {}}
	peers["TCP only"] = gossip.Peer{ProbeResults: "0-w/  1", ReportDigest: "x", HasFailedPing: true}
	peers["TCP only from the start"] = gossip.Peer{HasFailedPing: true}
	for name, want := range map[string]bool{"short": true, "too long": false, "0.1.0": true, "blocked": false, "TCP only": false, "TCP only from the start": false} {
		if got := doesGossipDeliverReports(peers, name); got != want {
			t.Errorf("%s: gossip delivers the reports: %v, want %v", name, got, want)
		}
	}
}
