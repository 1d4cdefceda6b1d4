package peer

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"saru/conntable"
	"saru/internal/seal"
	"saru/syncproto/peer/peertest"
)

// announceFor makes s announce a record every 20 ms for the duration d.
func announceFor(s *Session, d time.Duration) {
	for range d / (20 * time.Millisecond) {
		s.Send([]conntable.Record{freshRecord(s)})
		time.Sleep(20 * time.Millisecond)
	}
}

// If a switch stops passing multicast to a node, the node gets unicast within two seconds. No
// record is lost, and both nodes warn. Unicast ends when multicast arrives again.
func TestPeerWithoutMulticastGetsUnicast(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network, a, b, got := runPair(t)
		network.SetPruned(network.Get(2), true)
		announceFor(a, 4*time.Second)
		before := countDelivered(got)
		announceFor(a, time.Second)
		if n := countDelivered(got) - before; n < 48 {
			t.Errorf("%d of 50 records came while pruned", n)
		}
		if p := a.Peers()[0]; p.Path != "alone" || p.State == "silent" {
			t.Errorf("a of b: %+v", p)
		}
		for _, s := range []*Session{a, b} {
			if w := strings.Join(s.Warnings(), "\n"); !strings.Contains(w, "multicast") {
				t.Errorf("%s warns of %q", s.cfg.Node, w)
			}
		}
		network.SetPruned(network.Get(2), false)
		announceFor(a, 2*time.Second)
		if p, w := a.Peers()[0], append(a.Warnings(), b.Warnings()...); p.Path != "group" || len(w) > 0 {
			t.Errorf("a of b when it is over: %+v, %v", p, w)
		}
		if p := b.Peers()[0]; p.Missing > 0 || countDelivered(got) != 350 {
			t.Errorf("%d of 350 records came, %+v", countDelivered(got), p)
		}
	})
}

// Datagrams are as large as the local link and the path allow, and no larger.
func TestDatagramSizeFollowsPathMTU(t *testing.T) {
	const jumbo = 8972
	for _, c := range []struct {
		name string
		// These are the largest payloads of our link, the peer's link and the path.
		own, theirs, path int
		want              int
	}{
		{"jumbo all the way", jumbo, jumbo, jumbo, jumbo},
		// What the peer receives matters, not what it sends.
		{"the peer's link takes 1,500", jumbo, DefaultDatagram, jumbo, jumbo},
		{"the switch takes 1,500", jumbo, jumbo, DefaultDatagram, DefaultDatagram},
		{"a tunnel on the way", DefaultDatagram, DefaultDatagram, 1350, minIPv6Datagram},
		{"our own link is small", 1200, DefaultDatagram, jumbo, 1200},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				network, a, b, got := runPairWithSizes(t, c.own, c.theirs)
				network.SetMTU(c.path)
				time.Sleep(2*receivedSizeWindow + time.Second)
				if got := int(a.datagramSize.Load()); got != c.want {
					t.Fatalf("datagrams of %d bytes, want %d", got, c.want)
				}
				recs := make([]conntable.Record, 3000)
				for i := range recs {
					recs[i] = freshRecord(a)
					// Distinct versions make each record some bytes longer.
					recs[i].Version.Clock += uint64(i) * 1000
				}
				before := countDelivered(got)
				a.Send(recs)
				time.Sleep(time.Second)
				if p := b.Peers()[0]; countDelivered(got)-before != len(recs) || p.Missing > 0 {
					t.Errorf("%d of %d records came, %d datagrams missing", countDelivered(got)-before, len(recs), p.Missing)
				}
				datagrams, _ := a.Sent()
				if most := len(recs) * 10 / c.want; int(datagrams) > 2*most+2 {
					t.Errorf("%d datagrams for some %d bytes", datagrams, len(recs)*10)
				}
			})
		})
	}
}

// A smaller path MTU is noticed, and the records lost meanwhile are recovered.
func TestRecordsSurviveShrinkingPathMTU(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network, a, b, got := runPairWithSizes(t, 8972, 8972)
		time.Sleep(2 * receivedSizeWindow)
		network.SetMTU(DefaultDatagram)
		announceFor(a, 3*receivedSizeWindow)
		if n := int(a.datagramSize.Load()); n != DefaultDatagram {
			t.Errorf("datagrams of %d bytes, want %d", n, DefaultDatagram)
		}
		if p := b.Peers()[0]; p.Missing > 0 || countDelivered(got) != 1500 {
			t.Errorf("%d of 1500 records came, %+v", countDelivered(got), p)
		}
	})
}

// announceBurst makes a announce n records at once, and returns how many arrive within 100 ms.
// That is too soon for a pull to have fetched them.
func announceBurst(a *Session, got *[]conntable.Record, n int) int {
	recs := make([]conntable.Record, n)
	for i := range recs {
		recs[i] = freshRecord(a)
		// Distinct versions make each record some bytes longer.
		recs[i].Version.Clock += uint64(i) * 1000
	}
	before := countDelivered(got)
	a.Send(recs)
	time.Sleep(100 * time.Millisecond)
	return countDelivered(got) - before
}

// A size that the system refuses is not used again, whatever the peers reported earlier. It is
// used again once the system accepts it.
func TestDatagramsShrinkAfterEMSGSIZE(t *testing.T) {
	for _, c := range []struct{ own, room, want int }{
		{8972, DefaultDatagram, DefaultDatagram},
		{DefaultDatagram, 1400, minIPv6Datagram},
		{DefaultDatagram, 600, MinDatagram},
	} {
		t.Run(fmt.Sprintf("%d of %d", c.room, c.own), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				network, a, b, got := runPairWithSizes(t, c.own, c.own)
				time.Sleep(2 * receivedSizeWindow)
				if n := int(a.datagramSize.Load()); n != c.own {
					t.Fatalf("datagrams of %d bytes, want %d", n, c.own)
				}
				network.RefuseAbove(c.room)
				// The largest size is refused first, and then perhaps a smaller one.
				for range 2 {
					announceBurst(a, got, 3000)
				}
				for i := range 60 {
					if n := announceBurst(a, got, 3000); n != 3000 {
						t.Fatalf("%d s later %d of 3000 records came", i, n)
					}
					time.Sleep(900 * time.Millisecond)
				}
				if n := int(a.datagramSize.Load()); n != c.want {
					t.Errorf("datagrams of %d bytes, want %d", n, c.want)
				}
				if p := b.Peers()[0]; p.Missing > 0 {
					t.Errorf("%+v", p)
				}
				network.RefuseAbove(0)
				time.Sleep(refusedSizePeriod + 10*time.Second)
				if n := int(a.datagramSize.Load()); n != c.own {
					t.Errorf("datagrams of %d bytes when it is over, want %d", n, c.own)
				}
			})
		})
	}
}

// overIPv6 is a Node with the header size of IPv6.
type overIPv6 struct{ *peertest.Node }

func (overIPv6) Headers() int { return ipv6UDPHeaderSize }

// With the default size, a link with an MTU of 1,500 refuses no datagram of either family.
func TestDefaultDatagramSizeFitsMTU1500(t *testing.T) {
	kr := parseKeys(t, keyA)
	for _, over := range []func(*peertest.Node) Transport{
		func(nd *peertest.Node) Transport { return nd },
		func(nd *peertest.Node) Transport { return overIPv6{nd} },
	} {
		synctest.Test(t, func(t *testing.T) {
			network := peertest.New(1)
			tr := over(network.Node(1))
			room := 1500 - tr.Headers()
			network.RefuseAbove(room)
			a, _ := newTestSession(t, kr, "d1", tr)
			b, got := newTestSession(t, kr, "d2", over(network.Node(2)))
			runAll(t, a, b)
			time.Sleep(5 * time.Second)
			for range 20 {
				if n := announceBurst(a, got, 3000); n != 3000 {
					t.Fatalf("%d of 3000 records came", n)
				}
				time.Sleep(time.Second)
			}
			if n := a.drops[DropSend].Load() + b.drops[DropSend].Load(); n > 0 || int(a.datagramSize.Load()) != room {
				t.Errorf("%d datagrams refused; of %d bytes, want %d", n, a.datagramSize.Load(), room)
			}
		})
	}
}

// Send must not race with heartbeats that change the datagram size.
func TestSendIsSafeWhileDatagramSizeChanges(t *testing.T) {
	kr := parseKeys(t, keyA)
	s, _ := newTestSessionWithSize(t, kr, "d1", discardTransport{}, 8972)
	sealer := seal.NewSealer(kr, sealPurposeDatagram)
	recs := make([]conntable.Record, 4000)
	for i := range recs {
		recs[i] = freshRecord(s)
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		for range 50 {
			s.Send(recs)
		}
	}()
	for i := 0; ; i++ {
		select {
		case <-done:
			return
		default:
		}
		hb := heartbeat{incarnation: 9, lowestResendableSeq: 1, clock: 1, tcpPort: 8849, name: "d2", version: protocolVersion}
		hb.pathReports = []pathReport{{node: s.ownID, largestDatagram: uint16(1000 * (i % 9))}}
		d, _ := sealer.Seal(nil, hb.append(nil, conntable.NodeIDOf("d2")))
		s.handleDatagram(d, senderAddr, true)
		s.mu.Lock()
		// The peer's size reports count at once.
		s.peers[conntable.NodeIDOf("d2")].firstHeardAt = time.Time{}
		s.mu.Unlock()
	}
}
