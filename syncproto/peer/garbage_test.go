package peer

import (
	"encoding/binary"
	"math/rand/v2"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"saru/conntable"
	"saru/internal/seal"
	"saru/syncproto/peer/peertest"
	"saru/test/lib/fixture/sealtest"
)

// garbageKinds returns generators of invalid datagrams, each with the Drops that may count it.
// It first passes two valid datagrams to receive, so that their senders are known.
func garbageKinds(t testing.TB, receive func(d []byte, from netip.AddrPort)) []struct {
	name string
	make func() []byte
	drop []Drop
} {
	rng := rand.New(rand.NewPCG(1, 1))
	noise := func(n int) []byte {
		b := make([]byte, n)
		for i := range b {
			b[i] = byte(rng.Uint32())
		}
		return b
	}
	sealer := seal.NewSealer(parseKeys(t, keyA), sealPurposeDatagram)
	foreign := seal.NewSealer(parseKeys(t, keyB), sealPurposeDatagram)
	known := seal.NewSealer(parseKeys(t, keyA), sealPurposeDatagram)
	hb := (&heartbeat{incarnation: 9, lowestResendableSeq: 1, clock: 1, tcpPort: 8849, name: "d2"}).append(nil, conntable.NodeIDOf("d2"))
	first, _ := known.Seal(nil, hb)
	receive(first, senderAddr)
	later, _ := sealer.Seal(nil, appendHeader(nil, 99, conntable.NodeIDOf("d4")))
	receive(later, netip.MustParseAddrPort("10.0.0.8:8849"))
	return []struct {
		name string
		make func() []byte
		drop []Drop
	}{
		{"too short", func() []byte { return noise(20) }, []Drop{DropShort}},
		{"noise", func() []byte { return noise(1400) }, []Drop{DropSeal}},
		{"another cluster's", func() []byte { d, _ := foreign.Seal(nil, noise(1000)); return d }, []Drop{DropKey}},
		{"forged, of an unknown boot", func() []byte {
			d, _ := sealer.Seal(nil, noise(1000))
			copy(d[8:16], noise(8))
			return d
		}, []Drop{DropForged, DropUnknown}},
		{"forged, of a peer's boot", func() []byte {
			d, _ := known.Seal(nil, noise(1000))
			d[len(d)-1] ^= 1
			return d
		}, []Drop{DropForged}},
		{"replayed", func() []byte { return first }, []Drop{DropReplay}},
		{"sealed noise of the later version", func() []byte {
			b := noise(1000)
			b[0] = 99
			binary.BigEndian.PutUint32(b[4:], 7)
			d, _ := sealer.Seal(nil, b)
			return d
		}, []Drop{DropVersion}},
	}
}

// A flood of any kind is counted by its reason, leaves no state behind, and does not delay
// known peers.
func TestGarbageFloodIsCountedAndDelaysNoPeer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network, a, b, got := runPair(t)
		hear := func(d []byte, from netip.AddrPort) { network.Inject(2, d, from) }
		kinds := garbageKinds(t, hear)
		synctest.Wait()
		for _, kind := range kinds {
			var before, after uint64
			for _, d := range kind.drop {
				before += b.drops[d].Load()
			}
			const flood = 2000
			for range flood {
				hear(kind.make(), senderAddr)
			}
			synctest.Wait()
			for _, d := range kind.drop {
				after += b.drops[d].Load()
			}
			if after-before != flood {
				t.Errorf("%s: %d of %d counted as %v", kind.name, after-before, flood, kind.drop)
			}
			n := countDelivered(got)
			a.Send([]conntable.Record{freshRecord(a)})
			time.Sleep(time.Millisecond)
			if countDelivered(got) != n+1 {
				t.Errorf("%s: a record did not come beside the flood", kind.name)
			}
		}
		if len(b.peers) > 2 {
			t.Errorf("%d peers", len(b.peers))
		}
	})
}

// A new sender is heard at once during a flood from another address. From the flood's own
// address it is heard a second after the flood ends, since the flood uses up that address's
// rate limit.
func TestNewSenderIsHeardDuringFloodFromOtherAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _ := newTestSession(t, parseKeys(t, keyA), "d1", mutedNode{peertest.New(1).Node(1)})
		kinds := garbageKinds(t, func(d []byte, from netip.AddrPort) { s.handleDatagram(d, from, true) })
		hb := (&heartbeat{incarnation: 9, lowestResendableSeq: 1, clock: 1, tcpPort: 8849, name: "d3"}).append(nil, conntable.NodeIDOf("d3"))
		flood := func() {
			for range 1000 {
				s.handleDatagram(kinds[3].make(), senderAddr, true)
			}
		}
		flood()
		sealer := seal.NewSealer(parseKeys(t, keyA), sealPurposeDatagram)
		hear := func(from netip.AddrPort) int {
			d, _ := sealer.Seal(nil, hb)
			s.handleDatagram(d, from, true)
			return len(s.peers)
		}
		if hear(senderAddr) != 1 {
			t.Error("the flood did not use up what its address may")
		}
		if hear(netip.MustParseAddrPort("10.0.0.7:8849")) != 2 {
			t.Error("not heard from another address")
		}
		for range 3 {
			time.Sleep(time.Second)
			flood()
			if hear(senderAddr) != 2 {
				t.Error("the flood did not use up what came back to its address")
			}
		}
		time.Sleep(time.Second)
		sealer = seal.NewSealer(parseKeys(t, keyA), sealPurposeDatagram)
		hb = (&heartbeat{incarnation: 9, lowestResendableSeq: 1, clock: 1, tcpPort: 8849, name: "d4"}).append(nil, conntable.NodeIDOf("d4"))
		if hear(senderAddr) != 3 {
			t.Error("not heard from the flood's address a second later")
		}
	})
}

// Invalid datagrams cause no allocation, except in the cipher if they get that far. The test's time
// stands still, so only the first 64 unknown boot IDs of an address are examined. Each of those
// allocates a key.
func TestReceivingGarbageAllocatesOnlyInTheCipher(t *testing.T) {
	_, opening, refusing := sealtest.CountCipherAllocs(t)
	allocsByKind := map[string]float64{"forged, of a peer's boot": refusing, "sealed noise of the later version": opening}
	synctest.Test(t, func(t *testing.T) {
		s, _ := newTestSession(t, parseKeys(t, keyA), "d1", discardTransport{})
		for _, kind := range garbageKinds(t, func(d []byte, from netip.AddrPort) { s.handleDatagram(d, from, true) }) {
			const runs, size = 10, 100
			// AllocsPerRun makes one run to warm up.
			many := make([][]byte, (1+runs)*size)
			for i := range many {
				many[i] = kind.make()
			}
			n := testing.AllocsPerRun(runs, func() {
				for _, d := range many[:size] {
					s.handleDatagram(d, senderAddr, true)
				}
				many = many[size:]
			})
			if n != size*allocsByKind[kind.name] {
				t.Errorf("%s: %v allocations by %d datagrams", kind.name, n, size)
			}
		}
	})
}

func BenchmarkGarbage(b *testing.B) {
	s, _ := newTestSession(b, parseKeys(b, keyA), "d1", discardTransport{})
	for _, kind := range garbageKinds(b, func(d []byte, from netip.AddrPort) { s.handleDatagram(d, from, true) }) {
		b.Run(kind.name, func(b *testing.B) {
			many := make([][]byte, 4096)
			for i := range many {
				many[i] = kind.make()
			}
			b.ReportAllocs()
			i := 0
			for b.Loop() {
				s.handleDatagram(many[i%len(many)], senderAddr, true)
				i++
			}
		})
	}
}
