package engine

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"saru/internal/saru/lease/transport"
)

// A restored owner announces its MAC under the snapshot's lease, but none of its heartbeats counts.
func TestAddressesAreDefendedAgainstRestoredPeer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newEnginePair(t)
		good, restored := p.engines[0], p.engines[1]
		sealed, _ := restored.heartbeatPaths[0].Sealer.Seal(nil, nil)
		old := transport.Datagram{Sealed: sealed, From: good.seedAddrs[0]}
		receiveOld := func() {
			good.tryQueueCall(func(time.Duration) { good.receive(good.heartbeatPaths[0], old) })
		}
		// The pair announces no MACs, so this one is the peer's.
		receiveClaim := func() { good.DefendVIPs(make([]byte, 6)) }
		var announcements atomic.Int32
		good.onVIPsTaken = func() { announcements.Add(1) }
		expectAnnouncements := func(want int32, cause string, act func()) {
			announcements.Store(0)
			act()
			time.Sleep(time.Second)
			if got := announcements.Load(); got != want {
				t.Errorf("%d announcements after %s, want %d", got, cause, want)
			}
		}
		receiveOld()
		p.awaitServing(t)
		good.nextTickAt = 0
		runTurns(t, good)
		time.Sleep(10 * time.Second)

		expectAnnouncements(0, "a silent peer's claim", receiveClaim)
		expectAnnouncements(1, "the first old message", receiveOld)
		expectAnnouncements(0, "a further old message", receiveOld)
		expectAnnouncements(1, "the restored peer's claim", receiveClaim)
		time.Sleep(restoreReportGap)
		expectAnnouncements(0, "a much later claim", receiveClaim)
	})
}
