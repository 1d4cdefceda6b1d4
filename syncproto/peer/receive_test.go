package peer

import (
	"bytes"
	"testing"
	"time"

	"saru/conntable"
	"saru/internal/seal"
)

// FuzzReceive passes any message of a known peer to a session. The peer must still be heard
// afterwards.
func FuzzReceive(f *testing.F) {
	other := conntable.NodeIDOf("d2")
	hb := heartbeat{incarnation: 9, highestSeq: 4, lowestResendableSeq: 1, clock: 1, tcpPort: 8849, name: "d2", version: protocolVersion}
	first := hb.append(nil, other)
	f.Add(first)
	hb.highestSeq, hb.questionID, hb.digestHorizon, hb.digest, hb.flags = 1<<40, 3, 7, 8, flagSynced|flagAnnouncesKernelEntries|flagWantsHeartbeat
	hb.answers, hb.pathReports = []questionAnswer{{testNode, 6}}, []pathReport{{node: conntable.NodeIDOf("d1"), largestDatagram: 1400, needsUnicast: true}}
	f.Add(hb.append(nil, other))
	records, clock := encode(f, newRecord("10.1.0.1:40000", 1))
	f.Add(append((&recordsHeader{sequence: 9, clock: clock}).append(nil, other), records...))
	f.Add((&nack{ranges: []seqRange{{1, 1 << 31}, {2, 2}}}).append(nil, other))
	f.Add(appendReceipt(nil, typeReceiptRequest, other, seal.BootID{}, 7))
	f.Add(appendReceipt(nil, typeReceipt, other, seal.BootID{}, 7))
	f.Add(appendServicesDigest(nil, other, 7))

	s, got := newTestSession(f, parseKeys(f, keyA), "d1", discardTransport{})
	s.Send([]conntable.Record{freshRecord(s), freshRecord(s)})
	sealer := seal.NewSealer(parseKeys(f, keyA), sealPurposeDatagram)
	hear := func(plain []byte) {
		d, _ := sealer.Seal(nil, plain)
		s.handleDatagram(d, senderAddr, true)
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		if len(b) > MaxDatagram {
			return
		}
		clear(s.peers)
		*got = (*got)[:0]
		hear(first)
		// Boot IDs are random, so the corpus cannot contain them. Patch them in.
		if len(b) >= headerSize+8 {
			b = bytes.Clone(b)
			var h header
			switch _, _ = h.parse(b); h.typ {
			case typeNACK, typeReceipt:
				boot := s.sealer.BootID()
				copy(b[headerSize:], boot[:])
			case typeReceiptRequest:
				boot := sealer.BootID()
				copy(b[headerSize:], boot[:])
			}
		}
		hear(b)
		s.sendNACKs(time.Now().Add(firstNACKDelay))
		hear(first)
		p := s.peers[other]
		if p == nil || !p.isUp(time.Now()) || len(s.peers) > 2 {
			t.Fatalf("%x: %d peers, %+v", b, len(s.peers), p)
		}
		last := uint64(0)
		for _, g := range p.gaps.missing {
			if g.from <= last || g.to < g.from || g.to >= p.gaps.nextSeq {
				t.Fatalf("%x: missing %v below %d", b, p.gaps.missing, p.gaps.nextSeq)
			}
			last = g.to
		}
		_ = p.status(time.Now())
	})
}
