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

// syncd learns of a move only at its next poll, and of saru's death only when the last report
// expires. Meanwhile it must not answer the taker's new connection with the port's last one.
func TestFormerOwnerAcceptsReusedPort(t *testing.T) {
	for name, test := range map[string]struct {
		reportAge time.Duration
		state     uint16
		dest      netip.AddrPort
	}{
		"between two polls":        {ownershipPollInterval / 2, synRecv, realA},
		"after saru's death":       {ownership.MaxReportAge / 2, established, realB},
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
