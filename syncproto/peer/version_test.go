package peer

import (
	"testing"
	"testing/synctest"

	"saru/conntable"
	"saru/internal/seal"
	"saru/syncproto/peer/peertest"
)

// A node of a later release is a peer like any other. Records in another layout than
// ours are dropped and counted.
func TestOtherVersions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		kr, d2 := keys(t, keyA), conntable.NodeIDOf("d2")
		s, got := session(t, kr, "d1", silent{peertest.New(1).Node(1)})
		sealer := seal.NewSealer(kr, purposeDatagram)
		hear := func(b []byte) { d, _ := sealer.Seal(nil, b); s.receive(d, from, true) }
		hb := heartbeat{incarnation: 9, lowest: 1, clock: 1, port: 8849, name: "d2", version: protocolVersion + 1}
		hear(append(hb.append(nil, d2), "something new"...))
		if st := s.Peers(); len(st) != 1 || st[0].Version != hb.version {
			t.Errorf("status %+v, want a peer of version %d", st, hb.version)
		}
		for version := uint8(protocolVersion - 1); version <= protocolVersion+1; version++ {
			records, clock := encode(t, now(s))
			message := (&recordsHead{sequence: uint64(version), clock: clock}).append(nil, d2)
			message[0] = version
			hear(append(message, records...))
		}
		if dropped := s.drops[DropVersion].Load(); len(*got) != 1 || dropped != 2 {
			t.Errorf("%d records delivered, %d of another version; want 1 and 2", len(*got), dropped)
		}
	})
}

// The first release sends these version bytes, and chooses a layout by them.
func TestVersionBytes(t *testing.T) {
	for want, types := range map[uint8][]uint8{1: {2, 3, 4, 5, 6, 17, 19, 21, 22, 23}, 2: {1, 16, 18, 20}} {
		for _, typ := range types {
			var h head
			if _, err := h.parse(appendHead(nil, typ, self)); err != nil || h.version != want {
				t.Errorf("type %d has version %d, want %d: %v", typ, h.version, want, err)
			}
		}
	}
}

// silent is a node that nobody hears.
type silent struct{ *peertest.Node }

func (silent) Broadcast([][]byte) error { return nil }
