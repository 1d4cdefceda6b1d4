package peer

import (
	"bytes"
	"testing"
	"time"

	"saru/conntable"
	"saru/internal/seal"
)

// FuzzReceive hears a message from a peer that is known already. Whatever is in it,
// the peer is still heard afterwards.
func FuzzReceive(f *testing.F) {
	other := conntable.NodeIDOf("d2")
	hb := heartbeat{incarnation: 9, highest: 4, lowest: 1, clock: 1, port: 8849, name: "d2", version: protocolVersion}
	first := hb.append(nil, other)
	f.Add(first)
	hb.highest, hb.ask, hb.horizon, hb.digest, hb.flags = 1<<40, 3, 7, 8, flagSynced|flagAnnounces|flagAnswer
	hb.answers, hb.paths = []answer{{self, 6}}, []path{{node: conntable.NodeIDOf("d1"), size: 1400, alone: true}}
	f.Add(hb.append(nil, other))
	records, clock := encode(f, conn("10.1.0.1:40000", 1))
	f.Add(append((&recordsHead{sequence: 9, clock: clock}).append(nil, other), records...))
	f.Add((&missing{ranges: []span{{1, 1 << 31}, {2, 2}}}).append(nil, other))
	f.Add(appendReceipt(nil, typeAsk, other, seal.BootID{}, 7))
	f.Add(appendReceipt(nil, typeReceipt, other, seal.BootID{}, 7))
	f.Add(appendServices(nil, other, 7))

	s, got := session(f, keys(f, keyA), "d1", nowhere{})
	s.Send([]conntable.Record{now(s), now(s)})
	sealer := seal.NewSealer(keys(f, keyA), purposeDatagram)
	hear := func(plain []byte) {
		d, _ := sealer.Seal(nil, plain)
		s.receive(d, from, true)
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		if len(b) > MaxDatagram {
			return
		}
		clear(s.peers)
		*got = (*got)[:0]
		hear(first)
		// Each process has other boots, which no seed can name.
		if len(b) >= headSize+8 {
			b = bytes.Clone(b)
			var h head
			switch _, _ = h.parse(b); h.typ {
			case typeMissing, typeReceipt:
				boot := s.sealer.BootID()
				copy(b[headSize:], boot[:])
			case typeAsk:
				boot := sealer.BootID()
				copy(b[headSize:], boot[:])
			}
		}
		hear(b)
		s.askMissing(time.Now().Add(missingWait))
		hear(first)
		p := s.peers[other]
		if p == nil || !p.up(time.Now()) || len(s.peers) > 2 {
			t.Fatalf("%x: %d peers, %+v", b, len(s.peers), p)
		}
		last := uint64(0)
		for _, g := range p.gaps.spans {
			if g.from <= last || g.to < g.from || g.to >= p.gaps.next {
				t.Fatalf("%x: missing %v below %d", b, p.gaps.spans, p.gaps.next)
			}
			last = g.to
		}
		_ = p.status(time.Now())
	})
}
