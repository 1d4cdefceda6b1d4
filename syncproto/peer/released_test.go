package peer

import (
	"net/netip"
	"reflect"
	"testing"
	"testing/synctest"
	"time"

	"saru/conntable"
	"saru/internal/seal"
	"saru/syncproto/peer/peertest"
	"saru/test/lib/released"
)

// releasedRecords returns the records in the captured datagrams, one of each kind.
func releasedRecords() []conntable.Record {
	v4, v6, template, mixed, seq, gone := newRecord("10.1.0.1:40000", 1), newRecord("10.1.0.2:40000", 4), newRecord("10.1.0.3:0", 0), newRecord("10.1.0.4:40000", 1), newRecord("10.1.0.5:40000", 1), newRecord("10.1.0.1:40000", 1)
	v6.Client, v6.Virtual, v6.Dest = netip.MustParseAddrPort("[2001:db8::7]:40000"), netip.MustParseAddrPort("[2001:db8::100]:80"), netip.MustParseAddrPort("[2001:db8::1]:80")
	template.Template, template.Flags, template.FWMark = true, template.Flags|conntable.FlagTemplate, 5
	template.PEName, template.PEData = "sip", []byte("call")
	mixed.Dest = v6.Dest
	seq.Seq = &conntable.SeqPair{In: conntable.Seq{Init: 1, Delta: 2, Prev: 3}}
	gone.Deleted = true
	all := []conntable.Record{v4, v6, template, mixed, seq, gone}
	fullNAT4, fullNAT6 := newRecord("10.1.0.6:40000", 1), v6
	fullNAT4.Source = netip.MustParseAddrPort("192.168.6.1:50000")
	fullNAT6.Client = netip.MustParseAddrPort("[2001:db8::8]:40000")
	fullNAT6.Source = netip.MustParseAddrPort("[2001:db8::100]:50000")
	return append(all, fullNAT4, fullNAT6)
}

// The datagrams of the newest release are understood. A capture has all that a session d1 sent to d2
// under keyA: d1 announced releasedRecords one by one, missed datagrams of d2, and waited
// until both nodes had caught up. Then d1 began to shed.
func TestReleasedDatagramsAreUnderstood(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, got := newTestSession(t, parseKeys(t, keyA), "d2", mutedNode{peertest.New(1).Node(2)})
		// d1 waited as long before it sent the records.
		time.Sleep(2 * DefaultStartPeriod)
		for _, d := range released.Datagrams(t, released.Newest.Version+"/datagrams") {
			s.handleDatagram(d, senderAddr, true)
		}
		for _, why := range []Drop{DropShort, DropSeal, DropKey, DropForged, DropVersion, DropType, DropMalformed, DropBadRecords} {
			if n := s.drops[why].Load(); n > 0 {
				t.Errorf("%d dropped: %v", n, why)
			}
		}
		want := releasedRecords()
		if len(*got) != len(want) {
			t.Fatalf("%d records came, want %d", len(*got), len(want))
		}
		for i, r := range *got {
			r.Version, r.Remaining = conntable.Version{}, want[i].Remaining
			want[i].Version = r.Version
			if !reflect.DeepEqual(r, want[i]) {
				t.Errorf("record %d is\n%+v, want\n%+v", i, r, want[i])
			}
		}
		if p := s.Peers(); len(p) != 1 || p[0].Name != "d1" || p[0].Version != 2 {
			t.Errorf("the sender is taken for %+v", p)
		}
		for _, p := range s.peers {
			if !p.isShedding {
				t.Error("the sender does not shed")
			}
		}
	})
}

// Nodes of this version and of the newest release work as one cluster.
func TestClusterWorksWithReleasedNodes(t *testing.T) {
	released.RunMixedVersionTest(t, "released")
}

// A node of a later release is a peer like any other. Records in another layout than
// ours are dropped and counted.
func TestNewerPeerIsAcceptedButOtherRecordLayoutsAreDropped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		kr, d2 := parseKeys(t, keyA), conntable.NodeIDOf("d2")
		s, got := newTestSession(t, kr, "d1", mutedNode{peertest.New(1).Node(1)})
		sealer := seal.NewSealer(kr, sealPurposeDatagram)
		hear := func(b []byte) { d, _ := sealer.Seal(nil, b); s.handleDatagram(d, senderAddr, true) }
		hb := heartbeat{incarnation: 9, lowestResendableSeq: 1, clock: 1, tcpPort: 8849, name: "d2", version: protocolVersion + 1}
		hear(append(hb.append(nil, d2), "something new"...))
		if st := s.Peers(); len(st) != 1 || st[0].Version != hb.version {
			t.Errorf("status %+v, want a peer of version %d", st, hb.version)
		}
		for version := uint8(protocolVersion - 1); version <= protocolVersion+1; version++ {
			records, clock := encode(t, freshRecord(s))
			message := (&recordsHeader{sequence: uint64(version), clock: clock}).append(nil, d2)
			message[0] = version
			hear(append(message, records...))
		}
		if dropped := s.drops[DropVersion].Load(); len(*got) != 1 || dropped != 2 {
			t.Errorf("%d records delivered, %d of another version; want 1 and 2", len(*got), dropped)
		}
	})
}

// Released nodes send these version bytes, and choose a layout by them.
func TestMessageTypesKeepReleasedVersionBytes(t *testing.T) {
	for want, types := range map[uint8][]uint8{1: {2, 3, 4, 5, 6, 17, 19, 21, 22, 23}, 2: {1, 16, 18, 20}} {
		for _, typ := range types {
			var h header
			if _, err := h.parse(appendHeader(nil, typ, testNode)); err != nil || h.version != want {
				t.Errorf("type %d has version %d, want %d: %v", typ, h.version, want, err)
			}
		}
	}
}
