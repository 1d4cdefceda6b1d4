package engine

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"saru/conntable"
	"saru/internal/interdaemon/ownership"
	"saru/ipvs/usersync"
	"saru/syncproto/peer/peertest"
)

// A paused machine wakes, and schedules a SYN from its queue. The client has repeated that SYN
// meanwhile, and the successor has chosen another server.
func TestWokenDirectorsOldSYNLosesAgainstSuccessor(t *testing.T) {
	for _, isEventLate := range []bool{false, true} {
		t.Run(fmt.Sprint("late event ", isEventLate), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				woken, successor := startSyncedPair(t, 41)
				defer woken.simulateSaru(t, true)()
				time.Sleep(2 * ownership.SettleTime)
				old := tcp(0, synRecv, time.Minute)
				old.Flags |= conntable.FlagInactive
				woken.kernel.Serve(old)
				event := woken.newEvent(usersync.KindNew, old)
				if !isEventLate {
					woken.HandleEvent(event)
				}

				// Only the successor's clock runs during the pause.
				passSecond := func() {
					time.Sleep(5 * time.Millisecond)
					successor.clock.Observe(successor.clock.Now() + 1e6)
					time.Sleep(time.Millisecond)
				}
				served := tcp(0, established, 900*time.Second)
				served.Dest = realB
				passSecond()
				successor.clientPacket(usersync.KindNew, served)
				passSecond()
				successor.clientPacket(usersync.KindNew, tcp(1, established, 900*time.Second))
				time.Sleep(10 * time.Millisecond)
				if isEventLate {
					woken.HandleEvent(event)
				}

				time.Sleep(200 * time.Millisecond)
				for _, n := range []*node{woken, successor} {
					var r conntable.Record
					n.mirror.Lookup(served.Key, &r)
					if e, _ := n.kernel.Entry(served.Key); e.Dest != realB || r.Dest != realB {
						t.Errorf("%s has %v in the kernel and %v in the mirror; want %v", n.nodeName, e.Dest, r.Dest, realB)
					}
				}
			})
		})
	}
}

// The woken director's entry has not aged, so it seems to have had the later packet.
func TestWokenDirectorsRoutedFlowLosesAgainstSuccessor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := startRoutedNodes(t, peertest.New(1), 2, false)
		woken, moved := nodes[0], udpFlow(1, realB)
		woken.capture(udpFlow(1, realA))
		time.Sleep(100 * time.Millisecond)
		pausedAt := woken.clock.Now()
		woken.clock.Observe(pausedAt + 10e6)
		woken.mergePeerRecords([]conntable.Record{{
			Connection: moved, Version: conntable.Version{Clock: pausedAt + 2e6, Node: nodes[1].selfID}, Remaining: moved.Timeout - 8*time.Second,
		}})
		time.Sleep(100 * time.Millisecond)
		wantEntry(t, "after the pause", moved, woken)
	})
}
