package peer

import (
	"context"
	"net/netip"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"saru/conntable"
	"saru/internal/seal"
	"saru/syncproto/peer/peertest"
)

func TestEachInvalidDatagramIsCountedByReason(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		kr := parseKeys(t, keyA)
		network := peertest.New(1)
		s, got := newTestSession(t, kr, "d1", network.Node(1))
		sealer := seal.NewSealer(kr, sealPurposeDatagram)
		sealed := func(plain []byte) []byte { d, _ := sealer.Seal(nil, plain); return d }
		other := conntable.NodeIDOf("d2")
		hb := heartbeat{incarnation: 9, highestSeq: 4, lowestResendableSeq: 1, clock: 1, tcpPort: 8849, name: "d2"}
		clock := s.cfg.Clock.Now()
		at := func(clock, seq uint64, b []byte) []byte {
			return sealed(append((&recordsHeader{sequence: seq, clock: clock}).append(nil, other), b...))
		}
		body := func(seq uint64, b []byte) []byte { return at(clock, seq, b) }
		good := sealed(hb.append(nil, other))
		// This record gets a live version from 1970.
		oldRecord := newRecord("10.1.0.2:40000", 1)
		oldRecord.Version = conntable.Version{Clock: conntable.LiveClock + 1, Node: testNode}
		ago, long := encode(t, oldRecord)
		wrongVersion := hb.append(nil, other)
		wrongVersion[0] = protocolVersion + 1
		forged := sealed(hb.append(nil, other))
		forged[len(forged)-1] ^= 1
		foreign := seal.NewSealer(parseKeys(t, keyB), sealPurposeDatagram)
		foreignD, _ := foreign.Seal(nil, hb.append(nil, other))
		heartbeats := seal.NewSealer(kr, "saru heartbeat")
		otherPurpose, _ := heartbeats.Seal(nil, hb.append(nil, other))
		oldBoot := seal.NewSealer(kr, sealPurposeDatagram)
		earlier := hb
		earlier.incarnation = 8
		oldBootD, _ := oldBoot.Seal(nil, earlier.append(nil, other))
		own, _ := s.sealer.Seal(nil, hb.append(nil, s.ownID))
		named := hb
		named.name = "d3"

		for _, c := range []struct {
			name string
			d    []byte
			want Drop
		}{
			{"nothing", nil, DropShort},
			{"another seal", append([]byte{9}, good[1:]...), DropSeal},
			{"another cluster's key", foreignD, DropKey},
			{"a changed bit", forged, DropForged},
			{"another purpose", otherPurpose, DropForged},
			{"good", good, numDropReasons},
			{"the same again", good, DropReplay},
			{"our own", own, DropOwn},
			{"our name", sealed(hb.append(nil, s.ownID)), DropNameClash},
			{"two names for one node", sealed(named.append(nil, other)), DropNameClash},
			{"an earlier life", oldBootD, DropOldBoot},
			{"a later protocol", sealed(wrongVersion), DropVersion},
			{"an unknown type", sealed(appendHeader(nil, 99, other)), DropType},
			{"a bulk message", sealed(appendHeader(nil, typeBulkBegin, other)), DropType},
			{"half a heartbeat", sealed(hb.append(nil, other)[:40]), DropMalformed},
			{"records without a sequence", body(0, nil), DropMalformed},
			{"a sequence out of range", sealed((&recordsHeader{sequence: conntable.MaxClock + 1, clock: clock}).append(nil, other)), DropMalformed},
			{"bad groups", body(5, []byte{1, 0x80}), DropBadRecords},
			{"the same records again", body(5, nil), DropDuplicate},
			{"a record of long ago", at(long, 6, ago), DropLate},
			{"missing, of our earlier life", sealed((&nack{ranges: []seqRange{{1, 1}}}).append(nil, other)), DropOldBoot},
			{"missing, what never was", sealed((&nack{bootID: s.sealer.BootID(), ranges: []seqRange{{1, 1 << 31}}}).append(nil, other)), DropNotRetained},
			{"missing, nothing", sealed((&nack{bootID: s.sealer.BootID()}).append(nil, other)), DropMalformed},
			{"ask for nothing", sealed(appendReceipt(nil, typeReceiptRequest, other, seal.BootID{7}, 0)), DropMalformed},
			{"half an ask", sealed(appendReceipt(nil, typeReceiptRequest, other, seal.BootID{7}, 1)[:20]), DropMalformed},
			{"receipt of our earlier life", sealed(appendReceipt(nil, typeReceipt, other, seal.BootID{7}, 1)), DropOldBoot},
			{"receipt for nothing", sealed(appendReceipt(nil, typeReceipt, other, s.sealer.BootID(), 0)), DropMalformed},
		} {
			var before [numDropReasons]uint64
			for i := range s.drops {
				before[i] = s.drops[i].Load()
			}
			s.handleDatagram(c.d, senderAddr, true)
			for i := range s.drops {
				want := before[i]
				if Drop(i) == c.want {
					want++
				}
				if n := s.drops[i].Load(); n != want {
					t.Errorf("%s: counted %d of %v, want %d", c.name, n-before[i], Drop(i), want-before[i])
				}
			}
		}
		if len(*got) != 0 {
			t.Errorf("delivered %+v", *got)
		}
		synctest.Wait()
	})
}

func TestNumberOfPeersIsBounded(t *testing.T) {
	kr := parseKeys(t, keyA)
	s, _ := newTestSession(t, kr, "d1", peertest.New(1).Node(1))
	for i := range 2 * maxPeers {
		sealer := seal.NewSealer(kr, sealPurposeDatagram)
		hb := heartbeat{incarnation: 1, clock: 1, lowestResendableSeq: 1, tcpPort: 1, name: "x" + string(rune('0'+i%10))}
		d, _ := sealer.Seal(nil, hb.append(nil, conntable.NodeID(i+1)))
		s.handleDatagram(d, netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, 1, byte(i)}), 8849), true)
	}
	if len(s.peers) != maxPeers || s.drops[DropTooManyPeers].Load() != maxPeers {
		t.Errorf("%d peers, %d dropped", len(s.peers), s.drops[DropTooManyPeers].Load())
	}
}

func TestResendingIsRateLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		kr := parseKeys(t, keyA)
		s, _ := newTestSession(t, kr, "d1", peertest.New(1).Node(1))
		for range 3000 {
			s.Send([]conntable.Record{freshRecord(s)})
		}
		sealer := seal.NewSealer(kr, sealPurposeDatagram)
		ask := func() {
			d, _ := sealer.Seal(nil, (&nack{bootID: s.sealer.BootID(), ranges: []seqRange{{1, 3000}}}).append(nil, 77))
			s.handleDatagram(d, senderAddr, true)
		}
		ask()
		ask()
		if s.resendsInWindow > maxResendsPerWindow+2 || s.drops[DropFlood].Load() != 2 {
			t.Errorf("resent %d, %d floods", s.resendsInWindow, s.drops[DropFlood].Load())
		}
		synctest.Wait()
	})
}

// A NACK is answered with all datagrams that are still kept, even if it also asks for older
// ones.
func TestNACKIsAnsweredWithRetainedDatagrams(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		kr := parseKeys(t, keyA)
		s, _ := newTestSession(t, kr, "d1", peertest.New(1).Node(1))
		clocks := []uint64{0}
		for range resendRingSize + 10 {
			time.Sleep(time.Millisecond)
			r := freshRecord(s)
			clocks = append(clocks, r.Version.Clock)
			s.Send([]conntable.Record{r})
		}
		for seq := s.resendRing.lowestSeq(); seq <= s.resendRing.highestSeq; seq++ {
			k, _ := s.resendRing.get(seq)
			var h header
			var rh recordsHeader
			if c, err := h.parse(k.message); err != nil || rh.parse(&h, &c) != nil || rh.sequence != seq || rh.clock != clocks[seq] {
				t.Errorf("datagram %d is kept as %+v, want clock %d", seq, rh, clocks[seq])
			}
		}
		sealer := seal.NewSealer(kr, sealPurposeDatagram)
		d, _ := sealer.Seal(nil, (&nack{bootID: s.sealer.BootID(), ranges: []seqRange{{1, 20}, {resendRingSize + 9, resendRingSize + 100}}}).append(nil, 77))
		s.handleDatagram(d, senderAddr, true)
		if s.resendsInWindow != 9+2 || s.drops[DropNotRetained].Load() != 2 {
			t.Errorf("%d were sent again, want those from 12 to 20 and the last 2; %d ranges with some that are gone, want 2", s.resendsInWindow, s.drops[DropNotRetained].Load())
		}
		synctest.Wait()
	})
}

// A node that is heard by datagrams but cannot be pulled from must not keep a
// joiner out for ever.
func TestJoinCompletesAlthoughPeerRefusesTCP(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := peertest.New(1)
		kr := parseKeys(t, keyA)
		s, _ := newTestSession(t, kr, "d1", network.Node(1))
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error)
		go func() { done <- s.Run(ctx) }()
		deaf := network.Node(2)
		deaf.Close()
		sealer := seal.NewSealer(kr, sealPurposeDatagram)
		go func() {
			for ctx.Err() == nil {
				hb := heartbeat{incarnation: 1, clock: 1, lowestResendableSeq: 1, tcpPort: peertest.Port, name: "d2"}
				d, _ := sealer.Seal(nil, hb.append(nil, conntable.NodeIDOf("d2")))
				deaf.Broadcast([][]byte{d})
				time.Sleep(heartbeatInterval)
			}
		}()
		time.Sleep(DefaultStartPeriod + 100*time.Millisecond)
		select {
		case <-s.Joined():
			t.Error("joined though a peer's table was not pulled")
		default:
		}
		time.Sleep(30 * time.Second)
		select {
		case <-s.Joined():
		default:
			t.Error("not joined after 30 s")
		}
		if p := s.Peers(); len(p) != 1 || p[0].Error == "" {
			t.Errorf("peers: %+v", p)
		}
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
		// Let the goroutine that sends the heartbeats end.
		time.Sleep(heartbeatInterval)
	})
}

func BenchmarkSendReceive(b *testing.B) {
	kr := parseKeys(b, keyA)
	s, _ := newTestSession(b, kr, "d1", discardTransport{})
	r, _ := newTestSession(b, kr, "d2", discardTransport{})
	r.datagramRecords.deliver = func([]conntable.Record) {}
	recs := make([]conntable.Record, 100)
	for i := range recs {
		recs[i] = newRecord("10.1.0.1:40000", 1)
		recs[i].Client = netip.AddrPortFrom(recs[i].Client.Addr(), uint16(i))
		recs[i].Version.Node = s.ownID
	}
	b.ReportAllocs()
	for b.Loop() {
		for i := range recs {
			recs[i].Version = s.cfg.Clock.Next()
		}
		s.Send(recs)
		r.handleDatagram(s.outbox[0], senderAddr, true)
	}
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/float64(len(recs)), "ns/record")
}

// docs/reference.md must explain each Drop.
func TestEachDropReasonIsDocumented(t *testing.T) {
	text, err := os.ReadFile("../../docs/reference.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range dropNames {
		if !strings.Contains(string(text), "`"+name+"`") {
			t.Errorf("docs/reference.md does not say what %q is", name)
		}
	}
}
