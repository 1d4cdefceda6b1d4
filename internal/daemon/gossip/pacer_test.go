package gossip

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/memberlist"

	"saru/internal/base/task"
	"saru/test/testnet"
)

func TestPingsPauseOnlyWhileAllHeartbeatsAreOnTime(t *testing.T) {
	const interval, rest = time.Second, idlePingIntervalFactor * time.Second
	synctest.Test(t, func(t *testing.T) {
		g, ended := newOfflineNode(), make(chan struct{})
		var c memberlist.Config
		g.pacer = newPingPacer(interval, g.mayPausePings, ended)
		g.pacer.installIn(&c)
		expect := func(when string, want time.Duration, meanwhile func()) {
			t.Helper()
			task.AwaitNextPeriod(t.Context(), rest)
			if meanwhile != nil {
				time.AfterFunc(interval, meanwhile)
			}
			start := time.Now()
			c.Ping.NotifyPingComplete(nil, 0, nil)
			if got := time.Since(start); got != want {
				t.Errorf("%s: a pause of %v, want %v", when, got, want)
			}
		}
		g.peersByName = map[string]Peer{"d2": {}, "d3": {}}
		expect("without heartbeats", 0, nil)
		g.SetPunctualPeerCount(2)
		expect("all are punctual", rest, nil)
		expect("one falls silent", interval, func() { g.SetPunctualPeerCount(1) })
		g.SetPunctualPeerCount(3)
		expect("gossip lacks one", 0, nil)
		g.SetPunctualPeerCount(2)
		g.isAnnouncing = true
		expect("with new metadata", 0, nil)
		g.isAnnouncing = false
		c.DisableTcpPingsForNode("d2")
		for range fastPingsAfterFailure {
			expect("after a failed ping", 0, nil)
		}
		expect("calm again", rest, nil)
		expect("at the end", interval, func() { close(ended) })
	})
}

// A member whose gossip fails is dropped, even if its heartbeats go on.
func TestFailedMemberIsDroppedDespiteSlowPings(t *testing.T) {
	d1, d2, _ := startPair(t)
	d1.SetPunctualPeerCount(1)
	if err := d2.transport.Shutdown(); err != nil {
		t.Fatal(err)
	}
	testnet.Await(t, "d2 is gone", func() bool { return len(d1.Members()) == 0 })
}
