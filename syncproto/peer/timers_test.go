package peer

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"saru/conntable"
	"saru/syncproto/peer/peertest"
)

// A countingTransport counts the datagrams that are broadcast.
type countingTransport struct {
	Transport
	datagrams atomic.Int64
}

func (c *countingTransport) Broadcast(datagrams [][]byte) error {
	c.datagrams.Add(int64(len(datagrams)))
	return c.Transport.Broadcast(datagrams)
}

const busyWindow = 50 * time.Millisecond

func sendSteadily(s *Session, batches int) {
	for range batches {
		s.Send([]conntable.Record{freshRecord(s)})
		time.Sleep(busyWindow)
	}
}

func TestSteadyBatchesNeedNoEarlyHeartbeats(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tr := &countingTransport{Transport: peertest.New(1).Node(1)}
		s, _ := newTestSession(t, parseKeys(t, keyA), "d1", tr)
		runAll(t, s)
		time.Sleep(2 * DefaultStartPeriod)
		before := tr.datagrams.Load()
		const batches = 100
		sendSteadily(s, batches)
		regular := int64(batches * busyWindow / heartbeatInterval)
		if others := tr.datagrams.Load() - before - batches; others > regular+2 {
			t.Errorf("%d datagrams beside %d batches; want about %d regular heartbeats", others, batches, regular)
		}
	})
}

func TestLossOfLastSteadyBatchIsRepairedSoon(t *testing.T) {
	const repairTime = firstNACKDelay + 5*time.Millisecond
	for _, wantsReceipt := range []bool{false, true} {
		// The regular heartbeat has another phase for each count.
		for batches := 5; batches < 10; batches++ {
			synctest.Test(t, func(t *testing.T) {
				network, a, _, got := runPair(t)
				sendSteadily(a, batches)
				network.SetLoss(1)
				a.Send([]conntable.Record{freshRecord(a)})
				network.SetLoss(0)
				limit := busyWindow + earlyHeartbeatDelay + repairTime
				if wantsReceipt {
					a.RequestReceipts()
					limit -= busyWindow
				}
				time.Sleep(limit)
				if n := countDelivered(got); n != batches+1 {
					t.Errorf("with receipt %v: %d of %d records after %v", wantsReceipt, n, batches+1, limit)
				}
			})
		}
	}
}
