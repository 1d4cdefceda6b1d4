package peer

import (
	"bytes"
	"encoding/binary"
	"net"
	"net/netip"
	"reflect"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"saru/conntable"
	"saru/internal/seal"
	"saru/syncproto/peer/peertest"
	"saru/test/lib/fixture/vectors"
)

const testNode = conntable.NodeID(0x01020304)

func newRecord(client string, state uint16) conntable.Record {
	return conntable.Record{
		Client: netip.MustParseAddrPort(client), Virtual: netip.MustParseAddrPort("10.9.0.100:80"), Protocol: 6,
		Dest: netip.MustParseAddrPort("192.168.6.10:8080"), State: state, Flags: conntable.FlagFwdGate, Timeout: 900 * time.Second,
		Version: conntable.Version{Clock: 1_000_000, Node: testNode}, Remaining: 900 * time.Second,
	}
}

// encode returns the body of a message of recs, and its clock.
func encode(t testing.TB, recs ...conntable.Record) ([]byte, uint64) {
	t.Helper()
	var b batchEncoder
	var d dropCounters
	clock := b.load(recs, testNode, &d)
	out, n := b.appendNextMessage(nil, 1<<16)
	if n != len(recs) {
		t.Fatalf("encoded %d of %d records", n, len(recs))
	}
	return out, clock
}

func encodeBody(t testing.TB, recs ...conntable.Record) []byte {
	t.Helper()
	b, _ := encode(t, recs...)
	return b
}

func decode(t testing.TB, b []byte, m recordContext) []conntable.Record {
	t.Helper()
	m.sender = testNode
	var out []conntable.Record
	if err := new(decoder).decodeRecords(b, &m, func(r *conntable.Record) { out = append(out, *r) }); err != nil {
		t.Fatal(err)
	}
	return out
}

func TestRecordGroupsEncodeToGoldenBytes(t *testing.T) {
	three := []conntable.Record{newRecord("10.1.0.1:40000", 1), newRecord("10.1.0.2:40001", 1), newRecord("10.1.0.3:40002", 1)}
	three[2].Dest = netip.MustParseAddrPort("192.168.6.11:8081")
	closing := newRecord("10.1.0.4:40003", 4)
	closing.Timeout, closing.Remaining, closing.Virtual = 120*time.Second, 120*time.Second, netip.MustParseAddrPort("10.9.1.100:443")
	closing.Dest = netip.MustParseAddrPort("192.168.7.10:443")
	closing.Version.Clock -= 50
	full := newRecord("10.1.0.3:0", 1)
	full.Template, full.Flags, full.FWMark = true, full.Flags|conntable.FlagTemplate, 5
	full.Remaining, full.Version.Node = 60*time.Second, 9
	full.PEName, full.PEData = "sip", []byte("id")
	full.Seq = &conntable.SeqPair{In: conntable.Seq{Init: 1, Delta: 2, Prev: 3}, Out: conntable.Seq{Init: 4, Delta: 5, Prev: 6}}
	mixed := newRecord("10.1.0.5:40004", 1)
	mixed.Dest = netip.MustParseAddrPort("[2001:db8::a]:80")
	six := newRecord("[2001:db8::1]:40000", 4)
	six.Virtual, six.Dest = netip.MustParseAddrPort("[2001:db8::100]:80"), netip.MustParseAddrPort("[2001:db8::a]:80")
	six.Timeout, six.Remaining, six.Deleted = 120*time.Second, 120*time.Second, true

	groups := vectors.Load(t, "../../docs/internals/vectors.md", vectors.Groups)
	for name, got := range map[string][]byte{
		"four records":      encodeBody(t, append(three, closing)...),
		"all that there is": encodeBody(t, full),
		"other family":      encodeBody(t, mixed),
		"gone":              encodeBody(t, six),
	} {
		if want := groups.Bytes(name); !bytes.Equal(got, want) {
			t.Errorf("%s:\n got %x\nwant %x", name, got, want)
		}
	}
	if got := decode(t, encodeBody(t, mixed, three[0]), recordContext{clock: 1_000_000}); !reflect.DeepEqual(got, []conntable.Record{three[0], mixed}) {
		t.Errorf("decoded %+v", got)
	}
	b, clock := encode(t, full)
	if got := decode(t, b, recordContext{clock: clock}); !reflect.DeepEqual(got, []conntable.Record{full}) {
		t.Errorf("decoded %+v\nwant %+v", got, full)
	}
}

func TestControlMessagesEncodeToGoldenBytes(t *testing.T) {
	v := vectors.Load(t, "../../docs/internals/vectors.md", vectors.OtherMessages)
	boot := seal.BootID{1, 2, 3, 4, 5, 6, 7, 8}
	// The items are not in the digest's order.
	items := []ServiceItem{
		{v.Text("services' second name"), v.Text("services' second value")},
		{v.Text("services' first name"), v.Text("services' first value")},
	}
	for name, got := range map[string][]byte{
		"records head": (&recordsHeader{sequence: 300, clock: 1_000_100, age: 33 * time.Millisecond}).append(nil, testNode),
		"answering heartbeat": (&heartbeat{
			incarnation: 1, highestSeq: 9, lowestResendableSeq: 2, clock: 3, digestHorizon: 4, digest: 5,
			connections: 6, flags: flagSynced, tcpPort: 8849, name: "d1", version: 2, streamsServed: 3, recordsPerSecond: 100_000,
			questionID: 7, answers: []questionAnswer{{9, 8}}, pathReports: []pathReport{{8, 1472, true}},
		}).append(nil, testNode),
		"missing":  (&nack{bootID: boot, ranges: []seqRange{{3, 3}, {5, 9}}}).append(nil, testNode),
		"ask":      appendReceipt(nil, typeReceiptRequest, testNode, boot, 9),
		"receipt":  appendReceipt(nil, typeReceipt, testNode, boot, 9),
		"services": appendServicesDigest(nil, testNode, newServiceList(items).digest),
	} {
		if want := v.Bytes(name); !bytes.Equal(got, want) {
			t.Errorf("%s:\n got %x\nwant %x", name, got, want)
		}
	}
}

// The document's answer to a pull is read to its end.
func TestGoldenPullStreamIsDecoded(t *testing.T) {
	v := vectors.Load(t, "../../docs/internals/vectors.md", vectors.Pull)
	frames := [][]byte{v.Bytes("begin"), append(v.Bytes("bulk head"), v.Bytes("four records")...), v.Bytes("mark"), v.Bytes("end")}
	if got := appendBulkBegin(nil, testNode, 300, 1_000_000, 4); !bytes.Equal(got, frames[0]) {
		t.Errorf("begin is %x, the document says %x", got, frames[0])
	}
	if got := appendStreamEnd(nil, testNode, 4); !bytes.Equal(got, frames[3]) {
		t.Errorf("end is %x, the document says %x", got, frames[3])
	}
	s, got := newTestSession(t, parseKeys(t, keyA), "d1", peertest.New(1).Node(1))
	a, b := net.Pipe()
	defer a.Close()
	defer b.Close()
	go func() {
		st, err := seal.Server(b, s.keys, sealPurposeStream)
		for _, frame := range frames {
			if err == nil {
				err = st.Write(frame)
			}
		}
	}()
	st, err := seal.Client(a, s.keys, sealPurposeStream)
	if err != nil {
		t.Fatal(err)
	}
	var state pullProgress
	r := bulkReader{session: s, target: pullTarget{peer: &peerState{}}, progress: &state, buffer: deliveryBuffer{deliver: s.cfg.Deliver}}
	if err := r.read(st); err != nil {
		t.Fatal(err)
	}
	mark := frames[2][8:]
	if len(*got) != 4 || state.highestSeq != 300 || state.expectedRecords != 4 || state.recordsAtCursor != 4 || !bytes.Equal(state.resumeCursor, mark) {
		t.Errorf("read %+v, %d records; want 4 and the mark %x", state, len(*got), mark)
	}
}

func drawRecord(t *rapid.T) conntable.Record {
	v6 := rapid.Bool().Draw(t, "v6")
	addr := func(name string, v6 bool) netip.AddrPort {
		port := rapid.Uint16().Draw(t, name+" port")
		if v6 {
			a := netip.AddrFrom16([16]byte(rapid.SliceOfN(rapid.Byte(), 16, 16).Draw(t, name)))
			return netip.AddrPortFrom(a, port)
		}
		return netip.AddrPortFrom(netip.AddrFrom4([4]byte(rapid.SliceOfN(rapid.ByteMax(2), 4, 4).Draw(t, name))), port)
	}
	r := conntable.Record{
		Client: addr("client", v6), Virtual: addr("virtual", v6), Protocol: rapid.Byte().Draw(t, "protocol"),
		Dest: addr("dest", v6 != rapid.Bool().Draw(t, "mixed")), State: uint16(rapid.Byte().Draw(t, "state")),
		Flags: rapid.Uint32().Draw(t, "flags") & conntable.FlagBackupMask, FWMark: rapid.Uint32().Draw(t, "fwmark"),
		Timeout: time.Duration(rapid.Uint32Range(1, 1<<20).Draw(t, "timeout")) * time.Second,
		Version: conntable.Version{Clock: rapid.Uint64Range(0, 1<<50).Draw(t, "clock"), Node: conntable.NodeID(rapid.Uint32().Draw(t, "node"))},
		Deleted: rapid.Bool().Draw(t, "deleted"),
	}
	r.Template = r.Flags&conntable.FlagTemplate != 0
	r.Remaining = min(r.Timeout, time.Duration(rapid.Uint32Range(0, 1<<20).Draw(t, "remaining"))*time.Second)
	if rapid.Bool().Draw(t, "pe") {
		r.PEName, r.PEData = "sip", rapid.SliceOfN(rapid.Byte(), 1, 255).Draw(t, "data")
	}
	if rapid.IntRange(0, 3).Draw(t, "full NAT") == 0 {
		r.Source = netip.AddrPortFrom(r.Virtual.Addr(), rapid.Uint16().Draw(t, "source port"))
	}
	if rapid.Bool().Draw(t, "seq") {
		r.Seq = &conntable.SeqPair{In: conntable.Seq{Init: rapid.Uint32().Draw(t, "init")}}
	}
	return r
}

func TestRecordsRoundTripAtAnyMessageSize(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		recs := rapid.SliceOfN(rapid.Custom(drawRecord), 1, 40).Draw(t, "records")
		limit := rapid.IntRange(500, 2000).Draw(t, "limit")
		var b batchEncoder
		var d dropCounters
		m := recordContext{sender: testNode, clock: b.load(recs, testNode, &d)}
		want, got := map[int]bool{}, 0
		for {
			body, n := b.appendNextMessage(nil, limit)
			if n == 0 {
				break
			}
			if len(body) > limit {
				t.Fatalf("a body of %d bytes, limit %d", len(body), limit)
			}
			err := new(decoder).decodeRecords(body, &m, func(r *conntable.Record) {
				for i := range recs {
					if !want[i] && reflect.DeepEqual(*r, recs[i]) {
						want[i] = true
						got++
						return
					}
				}
				t.Fatalf("came back as %+v", *r)
			})
			if err != nil {
				t.Fatal(err)
			}
		}
		if got != len(recs) {
			t.Fatalf("%d of %d came back; %d cannot be encoded", got, len(recs), d[DropUnencodable].Load())
		}
	})
}

func TestUnencodableRecordsAreCounted(t *testing.T) {
	mixed, two := newRecord("10.1.0.1:40000", 1), newRecord("10.1.0.1:40000", 1)
	mixed.Dest = netip.MustParseAddrPort("[2001:db8::1]:80")
	two.Virtual = netip.MustParseAddrPort("[2001:db8::1]:80")
	recs := []conntable.Record{two, mixed, newRecord("10.1.0.1:40000", 256), {}, newRecord("10.1.0.1:1", 1)}
	var b batchEncoder
	var d dropCounters
	b.load(slices.Clone(recs), testNode, &d)
	if _, n := b.appendNextMessage(nil, 1400); n != 2 || d[DropUnencodable].Load() != uint64(5-n) {
		t.Errorf("encoded %d, counted %d; want 2 and 3", n, d[DropUnencodable].Load())
	}
}

func TestMessageAgeShortensRemainingTime(t *testing.T) {
	b, clock := encode(t, newRecord("10.1.0.1:40000", 1))
	if got := decode(t, b, recordContext{clock: clock, messageAge: 3 * time.Second})[0].Remaining; got != 897*time.Second {
		t.Errorf("remaining %v, want 897 s", got)
	}
}

func TestGapSetMatchesMapModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var g gapSet
		begin := rapid.Uint64Range(0, 5).Draw(t, "begin")
		g.reset(begin)
		have, top := map[uint64]bool{}, begin
		t.Repeat(map[string]func(*rapid.T){
			"heard": func(t *rapid.T) {
				seq := rapid.Uint64Range(begin+1, begin+60).Draw(t, "seq")
				wanted, lost := g.noteReceived(seq)
				if wanted == have[seq] {
					t.Fatalf("heard %d: wanted %v, had %v", seq, wanted, have[seq])
				}
				if wantLost := max(seq, top+1) - top - 1; lost != wantLost {
					t.Fatalf("heard %d after %d: lost %d, want %d", seq, top, lost, wantLost)
				}
				have[seq] = true
				top = max(top, seq)
			},
			"sent up to": func(t *rapid.T) {
				seq := rapid.Uint64Range(begin, begin+60).Draw(t, "seq")
				if lost, want := g.noteSentUpTo(seq), max(seq, top)-top; lost != want {
					t.Fatalf("sent up to %d after %d: lost %d, want %d", seq, top, lost, want)
				}
				top = max(top, seq)
			},
			"forget": func(t *rapid.T) {
				seq := rapid.Uint64Range(begin, begin+60).Draw(t, "seq")
				g.forgetGapsUpTo(seq)
				for s := begin + 1; s <= seq; s++ {
					have[s] = true
				}
				top = max(top, seq)
			},
			"": func(t *rapid.T) {
				missing := map[uint64]bool{}
				last := uint64(0)
				for _, s := range g.missing {
					if s.from > s.to || s.from <= last || s.to >= g.nextSeq {
						t.Fatalf("spans %v below %d", g.missing, g.nextSeq)
					}
					last = s.to
					for q := s.from; q <= s.to; q++ {
						missing[q] = true
					}
				}
				for q := begin + 1; q <= top; q++ {
					if missing[q] == have[q] {
						t.Fatalf("%d: missing %v, have %v", q, missing[q], have[q])
					}
				}
			},
		})
	})
}

func TestResendRingKeepsNewestDatagrams(t *testing.T) {
	var r resendRing
	for i := range uint64(resendRingSize + 10) {
		r.store(append(r.nextBuffer(), byte(i+1)), time.Time{})
	}
	// This message is begun, but never stored.
	_ = append(r.nextBuffer(), 0)
	if _, ok := r.get(11); ok || r.lowestSeq() != 12 {
		t.Errorf("lowest %d, and 11 is there: %v", r.lowestSeq(), ok)
	}
	if k, ok := r.get(12); !ok || k.message[0] != 12 {
		t.Errorf("12: %v %v", k, ok)
	}
	if _, ok := r.get(resendRingSize + 11); ok {
		t.Error("what was not sent is there")
	}
}

func FuzzRecords(f *testing.F) {
	for _, r := range releasedRecords() {
		b, clock := encode(f, r, r, newRecord("10.1.0.2:40001", 4))
		f.Add(b, clock)
		f.Add(b[:len(b)-1], clock)
	}
	f.Add([]byte{changedGroupAttrs, 0x80}, uint64(0))                         // an unknown bit
	f.Add([]byte{changedGroupAttrs, 0, 6, 1, 0, 3, 0x84, 0x80, 0}, uint64(0)) // a padded uvarint
	f.Add([]byte{0xff, 0xff, 0xff}, uint64(0))
	f.Fuzz(func(t *testing.T, b []byte, clock uint64) {
		m := recordContext{clock: clock % conntable.MaxClock, sender: testNode}
		var recs []conntable.Record
		new(decoder).decodeRecords(b, &m, func(r *conntable.Record) {
			if r.Remaining > r.Timeout || r.Remaining < 0 || r.Version.Clock > conntable.MaxClock {
				t.Fatalf("delivered %+v", *r)
			}
			recs = append(recs, *r)
		})
		// Records that were decoded can be encoded and decoded again.
		if len(recs) == 0 {
			return
		}
		var enc batchEncoder
		var d dropCounters
		m = recordContext{clock: enc.load(recs, testNode, &d), sender: testNode}
		body, n := enc.appendNextMessage(nil, 1<<24)
		again := 0
		if err := new(decoder).decodeRecords(body, &m, func(*conntable.Record) { again++ }); err != nil || again != n || n != len(recs) {
			t.Fatalf("%d of %d again: %v", again, len(recs), err)
		}
	})
}

func FuzzMessages(f *testing.F) {
	f.Add((&heartbeat{incarnation: 1, highestSeq: 9, lowestResendableSeq: 2, clock: 3, tcpPort: 8849, name: "d1"}).append(nil, testNode))
	f.Add((&heartbeat{
		incarnation: 1, highestSeq: 9, lowestResendableSeq: 2, clock: 3, tcpPort: 8849, name: "d1", version: protocolVersion, questionID: 4,
		answers: []questionAnswer{{5, 6}}, pathReports: []pathReport{{node: 7, largestDatagram: 1400}, {node: 8, needsUnicast: true}},
	}).append(nil, testNode))
	f.Add((&nack{ranges: []seqRange{{1, 2}}}).append(nil, testNode))
	f.Add(appendReceipt(nil, typeReceiptRequest, testNode, seal.BootID{1}, 7))
	f.Add(appendReceipt(nil, typeReceipt, testNode, seal.BootID{1}, 7))
	f.Add((&recordsHeader{sequence: 7}).append(nil, testNode))
	f.Add(appendPullRequest(nil, testNode, "d1", nil))
	f.Fuzz(func(t *testing.T, b []byte) {
		var m header
		rest, err := m.parse(b)
		if err != nil {
			return
		}
		var again []byte
		node := m.node
		switch m.typ {
		case typeRecords:
			var h recordsHeader
			if h.parse(&m, &rest) == nil {
				again = h.append(nil, node)
			}
		case typeHeartbeat:
			var h heartbeat
			if name, err := h.parse(&rest); err == nil {
				h.name = string(name)
				checkHeartbeatRoundTrip(t, &h)
			}
		case typeNACK:
			var n nack
			if n.parse(&rest) == nil {
				again = n.append(nil, node)
				copy(again[headerSize+10:], b[headerSize+10:headerSize+12]) // reserved
			}
		case typeReceiptRequest, typeReceipt:
			if boot, sequence, err := parseReceipt(&rest); err == nil {
				again = appendReceipt(nil, m.typ, node, boot, sequence)
			}
		case typePullRequest:
			if name := parseName(&rest); !rest.Failed() {
				again = appendPullRequest(nil, node, string(name), nil)
			}
		}
		if again != nil {
			copy(again[:4], b[:4]) // version, reserved or age
			if !bytes.HasPrefix(b, again) {
				t.Fatalf("%x\nsays again as %x", b, again)
			}
		}
	})
}

// checkHeartbeatRoundTrip encodes a parsed heartbeat, and parses it again. The bytes are not
// compared, because some bits are reserved.
func checkHeartbeatRoundTrip(t *testing.T, h *heartbeat) {
	t.Helper()
	var m header
	rest, err := m.parse(h.append(nil, testNode))
	if err != nil {
		t.Fatal(err)
	}
	var again heartbeat
	name, err := again.parse(&rest)
	if again.name = string(name); err != nil || len(rest.Rest()) != 0 || !reflect.DeepEqual(&again, h) {
		t.Fatalf("%+v\nis read again as %+v, %v, with %d bytes left", *h, again, err, len(rest.Rest()))
	}
}

// FuzzBulk feeds single frames to the reader of a pull.
func FuzzBulk(f *testing.F) {
	s, got := newTestSession(f, parseKeys(f, keyA), "d1", peertest.New(1).Node(1))
	records, clock := encode(f, newRecord("10.1.0.1:40000", 1))
	bulk := appendHeader(nil, typeBulkRecords, testNode)
	f.Add(append(binary.BigEndian.AppendUint64(bulk, clock), records...), true)
	f.Add(appendBulkBegin(nil, testNode, 9, 1<<40, 3), false)
	f.Add(new(conntable.Cursor).AppendTo(appendHeader(nil, typeResumeCursor, testNode)), true)
	f.Fuzz(func(t *testing.T, b []byte, begun bool) {
		var h header
		c, err := h.parse(b)
		if err != nil {
			return
		}
		*got = (*got)[:0]
		r := bulkReader{session: s, target: pullTarget{peer: &peerState{}}, progress: &pullProgress{}, sawBeginFrame: begun, buffer: deliveryBuffer{deliver: s.cfg.Deliver}}
		err = r.readFrame(&h, &c)
		switch {
		case err == nil && begun == (h.typ == typeBulkBegin):
			t.Errorf("a frame of type %d was taken, the stream had begun: %v", h.typ, begun)
		case r.recordsReceived != uint64(len(*got)) || r.recordsReceived != r.progress.receivedRecords:
			t.Errorf("%d records counted, %d for the pull, %d delivered", r.recordsReceived, r.progress.receivedRecords, len(*got))
		case r.progress.resumeCursor != nil && len(r.progress.resumeCursor) != conntable.CursorSize:
			t.Errorf("a mark of %d bytes", len(r.progress.resumeCursor))
		}
	})
}

func BenchmarkEncode(b *testing.B) {
	recs := make([]conntable.Record, 1000)
	for i := range recs {
		recs[i] = newRecord("10.1.0.1:40000", 1)
		recs[i].Client = netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 1, byte(i >> 8), byte(i)}), 40000)
		recs[i].Dest = netip.AddrPortFrom(netip.AddrFrom4([4]byte{192, 168, 6, byte(i % 10)}), 80)
	}
	var enc batchEncoder
	var d dropCounters
	buf := make([]byte, 0, 1500)
	bytesOut := 0
	b.ReportAllocs()
	for b.Loop() {
		enc.load(recs, testNode, &d)
		for {
			body, n := enc.appendNextMessage(buf[:0], 1400)
			if n == 0 {
				break
			}
			bytesOut += len(body)
		}
	}
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/float64(len(recs)), "ns/record")
	b.ReportMetric(float64(bytesOut)/float64(b.N)/float64(len(recs)), "B/record")
}

func BenchmarkDecode(b *testing.B) {
	var recs []conntable.Record
	for i := range 100 {
		recs = append(recs, newRecord("10.1.0.1:40000", 1))
		recs[i].Client = netip.AddrPortFrom(recs[i].Client.Addr(), uint16(i))
	}
	body, _ := encode(b, recs...)
	tab := conntable.New(1000)
	m := recordContext{clock: 2_000_000, sender: testNode}
	var d decoder
	b.ReportAllocs()
	for b.Loop() {
		m.clock++
		d.decodeRecords(body, &m, func(r *conntable.Record) { tab.Apply(r, conntable.ToKernel) })
	}
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/100, "ns/record")
}

// A repair request is accepted only if it is complete, and names a horizon whose digests are
// known.
func FuzzRepair(f *testing.F) {
	kr := parseKeys(f, keyA)
	s, _ := newTestSession(f, kr, "d1", peertest.New(1).Node(1))
	var own conntable.Digests
	own[7] = 1
	s.ownSliceDigests.set(1<<40, &own)
	request := func(horizon uint64, d *conntable.Digests) []byte {
		return appendRepairRequest(nil, testNode, "d2", horizon, d)[headerSize+3:]
	}
	f.Add(request(1<<40, &own))
	f.Add(request(1<<40, &conntable.Digests{}))
	f.Add(request(1<<41, &own))
	f.Add(request(0, &own))
	f.Add([]byte{})
	f.Fuzz(func(t *testing.T, b []byte) {
		diff, err := s.parseRepairRequest(newReader(b))
		switch {
		case err != nil && diff != nil:
			t.Errorf("slices %v with error %v", diff, err)
		case err == nil && len(b) < 8+8*conntable.SliceCount:
			t.Errorf("%d bytes were taken for a repair", len(b))
		case err == nil && binary.BigEndian.Uint64(b) != 1<<40:
			t.Error("a horizon was answered of which there are no digests")
		}
	})
}
