package engine

import (
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"saru/conntable"
	"saru/internal/interdaemon/ownership"
	"saru/internal/syncd/source"
)

// syncd learns of a move only at its next poll, and of saru's stall only when the last report
// expires. Meanwhile it must not answer the taker's new connection with the port's last one.
func TestFormerOwnerAcceptsReusedPort(t *testing.T) {
	for name, test := range map[string]struct {
		reportAge time.Duration
		state     uint16
		dest      netip.AddrPort
	}{
		"between two polls":        {ownershipPollInterval / 2, synRecv, realA},
		"while saru is stalled":    {ownership.MaxReportAge / 2, established, realB},
		"already closed by a side": {ownership.MaxReportAge / 2, finWait, realB},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				giver, taker := startSyncedPair(t, 41)
				stopGiver, stopTaker := giver.simulateSaru(t, true), taker.simulateSaru(t, false)
				time.Sleep(2 * ownership.SettleTime)
				last := tcp(0, source.TCPTimeWait, 2*time.Minute)
				last.Flags |= conntable.FlagInactive
				giver.capture(last)
				time.Sleep(time.Second)
				stopGiver()
				stopTaker()
				defer taker.simulateSaru(t, true)()
				time.Sleep(test.reportAge)

				next := tcp(0, test.state, time.Minute)
				next.Dest = test.dest
				taker.capture(next)
				time.Sleep(time.Second)
				for _, n := range []*node{giver, taker} {
					if e, ok := n.kernel.Entry(next.Key); !ok || e.Dest != test.dest || e.State != test.state {
						t.Errorf("%s has state %d at %v; want %d at %v", n.nodeName, e.State, e.Dest, test.state, test.dest)
					}
				}
			})
		})
	}
}

// After a split with two owners, the loser's syncd reasserts what it knows until its next poll.
// A connection that has ended on the winner meanwhile must not pass for the port's next one.
func TestOwnerKeepsConnClosedDuringSplit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		winner, loser, network := startTwoNodes(t, 41)
		split := func(isSplit bool) {
			network.SetCut(winner.net, loser.net, isSplit)
			network.SetCut(loser.net, winner.net, isSplit)
		}
		stopLoser := loser.simulateSaru(t, true)
		time.Sleep(2 * ownership.SettleTime)
		loser.capture(tcp(0, established, 900*time.Second))
		time.Sleep(time.Second)

		split(true)
		defer winner.simulateSaru(t, true)()
		time.Sleep(19 * time.Second)
		closed := tcp(0, finWait, 2*time.Minute)
		closed.Flags |= conntable.FlagInactive
		winner.capture(closed)
		time.Sleep(time.Second)
		split(false)
		time.Sleep(3 * time.Second)
		stopLoser()
		defer loser.simulateSaru(t, false)()
		time.Sleep(time.Minute)
		for _, n := range []*node{winner, loser} {
			if e, ok := n.kernel.Entry(closed.Key); !ok || e.State != finWait {
				t.Errorf("%s has state %d (%v); want %d", n.nodeName, e.State, ok, finWait)
			}
		}
	})
}

// After a split the winner gets the loser's records in order, and answers that of the last
// connection with a new version. The port's next connection must pass although it is idle.
func TestOwnerAcceptsPortReusedDuringSplit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		winner, loser, network := startTwoNodes(t, 41)
		split := func(isSplit bool) {
			network.SetCut(winner.net, loser.net, isSplit)
			network.SetCut(loser.net, winner.net, isSplit)
		}
		defer winner.simulateSaru(t, true)()
		time.Sleep(2 * ownership.SettleTime)
		last := tcp(0, finWait, 2*time.Minute)
		last.Flags |= conntable.FlagInactive
		winner.capture(last)
		time.Sleep(time.Second)

		split(true)
		stopLoser := loser.simulateSaru(t, true)
		time.Sleep(ownership.SettleTime + time.Second)
		last.State = source.TCPTimeWait
		loser.capture(last)
		time.Sleep(time.Second)
		next := tcp(0, established, 900*time.Second)
		next.Dest = realB
		loser.capture(next)
		time.Sleep(deadlineTolerance + time.Second)
		split(false)
		time.Sleep(3 * time.Second)
		stopLoser()
		defer loser.simulateSaru(t, false)()
		time.Sleep(time.Minute)
		for _, n := range []*node{winner, loser} {
			if e, ok := n.kernel.Entry(next.Key); !ok || e.Dest != realB || e.State != established {
				t.Errorf("%s has state %d at %v; want %d at %v", n.nodeName, e.State, e.Dest, established, realB)
			}
		}
	})
}

// The sync threads do not report a handshake, so the mirror still has the giver's deletion of the
// port's last connection. The taker's audit must not apply it while the owner is unknown.
func TestAuditKeepsHandshakeOfReusedPortDuringMove(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		giver, taker := startSyncedPair(t, 41)
		last := tcp(0, established, 900*time.Second)
		giver.capture(last)
		time.Sleep(time.Second)
		giver.kernel.RemoveSilently(last.Key)
		giver.enqueue(giver.mirror.Delete(last.Key, giver.clock.Next(), conntable.ToPeers))
		time.Sleep(10 * time.Second)

		defer taker.simulateSaru(t, true)()
		taker.kernel.Serve(tcp(0, synRecv, synRecvTimeout))
		time.Sleep(auditInterval)
		if e, ok := taker.kernel.Entry(last.Key); !ok || e.State != synRecv {
			t.Errorf("the taker's kernel has %+v, %v; want the handshake", e, ok)
		}
	})
}
