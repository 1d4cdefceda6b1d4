package peer

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"saru/conntable"
	"saru/syncproto/peer/peertest"
)

// When CatchUp returns, all records that the peer sent before the call are delivered, however
// many were lost. It does not wait for the next regular heartbeat.
func TestCatchUpWaitsForLostRecords(t *testing.T) {
	for _, loss := range []float64{0, 0.5} {
		synctest.Test(t, func(t *testing.T) {
			network, a, b, got := runPair(t)
			network.SetLoss(loss)
			const n = 200
			for range n {
				a.Send([]conntable.Record{freshRecord(a)})
			}
			start := time.Now()
			if err := b.CatchUp(t.Context(), "d1"); err != nil {
				t.Fatal(err)
			}
			if len(*got) < n {
				t.Errorf("loss %v: caught up with %d of %d records", loss, len(*got), n)
			}
			// Both the question and the answer may wait for the least time between heartbeats, and
			// then have to travel.
			if d := time.Since(start); loss == 0 && d > 2*earlyHeartbeatDelay+time.Millisecond {
				t.Errorf("waited %v without a loss", d)
			}
		})
	}
}

// A sendCounter is a Transport that counts the datagrams sent by unicast and by multicast.
type sendCounter struct {
	*peertest.Node
	group                bool
	unicasts, multicasts atomic.Int32
}

func (r *sendCounter) Group() bool { return r.group }

func (r *sendCounter) SendTo(datagrams [][]byte, to netip.AddrPort) error {
	r.unicasts.Add(int32(len(datagrams)))
	return r.Node.SendTo(datagrams, to)
}

func (r *sendCounter) Broadcast(datagrams [][]byte) error {
	r.multicasts.Add(int32(len(datagrams)))
	return r.Node.Broadcast(datagrams)
}

// All peers request a datagram that was lost on the sender's side. It is resent to each of
// them separately only if there is no multicast.
func TestDatagramLostByAllIsResentByMulticast(t *testing.T) {
	for _, c := range []struct {
		nodes int
		group bool
	}{{2, true}, {4, true}, {16, true}, {4, false}} {
		nodes := c.nodes
		synctest.Test(t, func(t *testing.T) {
			network, kr := peertest.New(6), parseKeys(t, keyA)
			first := &sendCounter{Node: network.Node(1), group: c.group}
			sender, _ := newTestSession(t, kr, "d1", first)
			runAll(t, sender)
			var got []*[]conntable.Record
			for i := 1; i < nodes; i++ {
				s, recs := newTestSession(t, kr, fmt.Sprintf("d%d", i+1), network.Node(i+1))
				got = append(got, recs)
				runAll(t, s)
			}
			time.Sleep(5 * time.Second)
			const lost = 100
			network.SetLoss(1)
			for range lost {
				sender.Send([]conntable.Record{freshRecord(sender)})
			}
			network.SetLoss(0)
			alone, all := first.unicasts.Load(), first.multicasts.Load()
			sender.Send([]conntable.Record{freshRecord(sender)})
			time.Sleep(30 * time.Millisecond)
			synctest.Wait()
			alone, all = first.unicasts.Load()-alone, first.multicasts.Load()-all
			want := int32(lost * min(nodes-1, 2))
			if !c.group {
				want = int32(lost * (nodes - 1))
			}
			if alone+all > want+5 || !c.group && all > 5 {
				t.Errorf("%d nodes, group %v: %d datagrams were sent again to one, and %d to all, for %d that were lost", nodes, c.group, alone, all, lost)
			}
			for i, recs := range got {
				if len(*recs) != lost+1 {
					t.Errorf("%d nodes: d%d has %d records of %d", nodes, i+2, len(*recs), lost+1)
				}
			}
		})
	}
}

// When WaitDelivered returns, the peer has all records sent before the call, however many were
// lost.
func TestWaitDeliveredWaitsUntilPeerHasRecords(t *testing.T) {
	for _, loss := range []float64{0, 0.5} {
		synctest.Test(t, func(t *testing.T) {
			network, a, _, got := runPair(t)
			network.SetLoss(loss)
			const n = 200
			for range n {
				a.Send([]conntable.Record{freshRecord(a)})
			}
			start := time.Now()
			if err := a.WaitDelivered(t.Context(), "d2"); err != nil {
				t.Fatal(err)
			}
			if len(*got) < n {
				t.Errorf("loss %v: %d of %d records are delivered", loss, len(*got), n)
			}
			// Both the question and the answer may wait for the least time between heartbeats, and
			// then have to travel.
			if d := time.Since(start); loss == 0 && d > 2*earlyHeartbeatDelay+time.Millisecond {
				t.Errorf("waited %v without a loss", d)
			}
			if err := a.WaitDelivered(t.Context(), "d3"); !errors.Is(err, ErrUnknownPeer) {
				t.Errorf("an unknown peer: %v", err)
			}
		})
	}
}

func TestCatchUpFailsForUnknownOrSilentPeer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network, _, b, _ := runPair(t)
		if err := b.CatchUp(t.Context(), "d3"); !errors.Is(err, ErrUnknownPeer) {
			t.Errorf("an unknown peer: %v", err)
		}
		network.SetLoss(1)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := b.CatchUp(ctx, "d1"); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("a silent peer: %v", err)
		}
		if len(b.catchUps) != 0 {
			t.Errorf("%d waiters are left", len(b.catchUps))
		}
	})
}

// The clients of a director that has lost its address get no answer until the barrier ends.
func TestCatchUpEndsWhenPeerFallsSilent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network, _, b, _ := runPair(t)
		network.SetLoss(1)
		ctx, cancel := context.WithTimeout(t.Context(), catchUpSilenceLimit+heartbeatInterval+time.Millisecond)
		defer cancel()
		if err := b.CatchUp(ctx, "d1"); !errors.Is(err, errPeerSilent) {
			t.Errorf("got %v, want %v", err, errPeerSilent)
		}
	})
}

// A lossy link sometimes drops so many heartbeats in a row that the peer counts as silent.
func TestCatchUpOutlastsBriefSilence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network, _, b, _ := runPair(t)
		network.SetLoss(1)
		time.AfterFunc(peerTimeout+2*heartbeatInterval, func() { network.SetLoss(0) })
		if err := b.CatchUp(t.Context(), "d1"); err != nil {
			t.Error(err)
		}
	})
}

// A large pull can crowd the heartbeats out. The move must still wait for its records.
func TestCatchUpOutlastsSilenceDuringPull(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network, _, b, _ := runPair(t)
		network.SetStreamDelay(peerTimeout)
		b.PullAll()
		time.AfterFunc(heartbeatInterval, func() { network.SetLoss(1) })
		start := time.Now()
		if err := b.CatchUp(t.Context(), "d1"); err != nil {
			t.Error(err)
		}
		if took := time.Since(start); took < catchUpSilenceLimit+2*heartbeatInterval {
			t.Errorf("the catch-up ended after %v, before the pull", took)
		}
	})
}
