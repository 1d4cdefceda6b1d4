package engine

import (
	"testing"
	"testing/synctest"
	"time"

	"saru/conntable"
	"saru/internal/interdaemon/ownership"
	"saru/syncproto/peer/peertest"
	"saru/test/lib/fixture/sourcetest"
)

// A slowKernel takes 10,000 connections a second.
type slowKernel struct{ *windowedKernel }

func (k slowKernel) Inject(conns []conntable.Connection) error {
	time.Sleep(time.Duration(len(conns)) * time.Millisecond / 10)
	return k.windowedKernel.Inject(conns)
}

func TestOpenConnectionIsInjectedBeforeTheClosedOnesOfAMove(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := peertest.New(24)
		a := startBusyNode(t, network, 1, sourcetest.New())
		b := startBusyNode(t, network, 2, sourcetest.New(), func(n *busyNode) { n.SetKernel(slowKernel{n.source}) })
		time.Sleep(5*time.Second + movePause)
		a.addLeftOutConns(20_000, time.Minute)
		must(t, a.AwaitConnsDeliveredTo(t.Context(), "d2"))
		live := a.open().establish()
		time.Sleep(500 * time.Millisecond)
		if b.countKnown(live) != 1 {
			t.Errorf("the peer's kernel lacks the open connection, and has %d others", b.kernel.Len())
		}
		time.Sleep(2 * time.Second)
	})
}

func TestClosedConnectionOfAMoveDoesNotOverwriteAHeldOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := peertest.New(25)
		a, b := startBusyNode(t, network, 1, sourcetest.New()), startBusyNode(t, network, 2, sourcetest.New())
		time.Sleep(5*time.Second + movePause)
		a.nextClient.Store(1 << 15)
		former := a.addLeftOutConns(1, time.Minute)[0]
		b.getBusy(t)
		reused := b.openAs(former.Connection).establish()
		_, err := a.AnnounceHandshakes(t.Context())
		must(t, err)
		time.Sleep(2 * testMaxDelay)
		for _, n := range []*busyNode{a, b} {
			if e, _ := n.kernel.Entry(reused.Key); e.State != established {
				t.Errorf("%s has %+v", n.nodeName, e)
			}
		}
	})
}

// The record of a port's previous connection arrives late, while the mirror does not know the next one yet.
func TestLateRecordDoesNotReplaceNewerLocalConnection(t *testing.T) {
	for name, test := range map[string]struct {
		isHeld, isDeleted bool
		state             uint16
	}{
		"a close, before the event is read":     {state: finWait},
		"an open one, before the event is read": {state: established},
		"a deletion, before the event is read":  {state: finWait, isDeleted: true},
		"a close, while it is held":             {state: finWait, isHeld: true},
		"an open one, while it is held":         {state: established, isHeld: true},
		"a deletion, while it is held":          {state: finWait, isDeleted: true, isHeld: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				taker, giver, _ := startBusyPair(t, 26)
				if test.isHeld {
					taker.getBusy(t)
				}
				const age = 250 * time.Millisecond
				late := conntable.Record{Connection: tcp(1<<15, test.state, 2*time.Minute), Remaining: 2*time.Minute - age, Deleted: test.isDeleted}
				late.Version = conntable.Version{Clock: giver.clock.At(time.Now().Add(-age)), Node: giver.selfID}
				unrelated := late
				unrelated.Connection = tcp(1<<15+1, established, 2*time.Minute)
				unrelated.Deleted = false

				next := late.Connection
				if test.state == established {
					next.Dest = realB
				}
				if !test.isHeld {
					// The goroutine that reads the events has not had its turn.
					taker.source.SetWindow(time.Hour)
				}
				conn := taker.openAs(next).establish()
				taker.mergePeerRecords([]conntable.Record{late, unrelated})
				time.Sleep(2 * time.Second)
				if e, ok := taker.kernel.Entry(conn.Key); !ok || e.State != established || e.Dest != conn.Dest {
					t.Errorf("the kernel has state %d at %v (%t); want %d at %v", e.State, e.Dest, ok, established, conn.Dest)
				}
				if _, ok := taker.kernel.Entry(unrelated.Key); !ok {
					t.Error("a late record of another port was not injected")
				}
			})
		})
	}
}

// The sync threads report no handshake, so the taker cannot know that the port is in use again.
func TestLongClosedConnectionReplacesNoHandshakeOfOwner(t *testing.T) {
	for _, isOwner := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			giver, taker := startSyncedPair(t, 27)
			earlier := tcp(0, finWait, 2*time.Minute)
			setFinWait(&earlier)
			giver.capture(earlier)
			time.Sleep(5 * time.Second)
			defer taker.simulateSaru(t, isOwner)()
			time.Sleep(2 * ownershipPollInterval)
			if !isOwner {
				time.Sleep(ownership.SettleTime)
			}

			late := conntable.Record{Connection: earlier, Remaining: earlier.Timeout - 2*time.Second}
			late.Dest = realB
			late.Version = conntable.Version{Clock: giver.clock.At(time.Now().Add(-2 * time.Second)), Node: giver.selfID}
			want := late.Connection
			if isOwner {
				want = tcp(0, synRecv, synRecvTimeout)
				taker.kernel.Serve(want)
			}
			taker.mergePeerRecords([]conntable.Record{late})
			time.Sleep(100 * time.Millisecond)
			if e, _ := taker.kernel.Entry(want.Key); e.State != want.State || e.Dest != want.Dest {
				t.Errorf("owner %t: the kernel has state %d at %v; want %d at %v", isOwner, e.State, e.Dest, want.State, want.Dest)
			}
		})
	}
}
