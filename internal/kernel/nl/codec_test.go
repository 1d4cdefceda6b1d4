package nl

import (
	"bytes"
	"encoding/binary"
	"testing"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// appendSampleAttrs appends attributes of the types 1 to 7, with every encoder.
func appendSampleAttrs(b []byte) []byte {
	b = AppendAttr(b, 1, 0xab)
	b = AppendString(b, 2, "wrr")
	b = AppendUint16(b, 3, 0x1234)
	b = AppendUint32(b, 4, 0x01020304, 5)
	b = AppendBigEndian32(b, 5, 0x01020304)
	b = AppendPort(b, 6, 8080)
	b, nest := BeginNested(b, 7)
	return EndAttr(AppendAttr(b, 1), nest)
}

func appendSampleMessage(b []byte) []byte {
	b, start := BeginMessage(b, Header{Type: 40, Flags: unix.NLM_F_REQUEST, Seq: 7})
	return EndMessage(appendSampleAttrs(b), start)
}

func TestEncodingMatchesLibrary(t *testing.T) {
	attrs := netlink.NewAttributeEncoder()
	attrs.Uint8(1, 0xab)
	attrs.String(2, "wrr")
	attrs.Uint16(3, 0x1234)
	attrs.Bytes(4, binary.NativeEndian.AppendUint32(binary.NativeEndian.AppendUint32(nil, 0x01020304), 5))
	attrs.Bytes(5, []byte{1, 2, 3, 4})
	attrs.Bytes(6, []byte{0x1f, 0x90})
	attrs.Nested(7, func(inner *netlink.AttributeEncoder) error { inner.Flag(1, true); return nil })
	body, err := attrs.Encode()
	if err != nil {
		t.Fatal(err)
	}
	header := netlink.Header{Length: uint32(unix.NLMSG_HDRLEN + len(body)), Type: 40, Flags: netlink.Request, Sequence: 7}
	want, err := netlink.Message{Header: header, Data: body}.MarshalBinary()
	if err != nil {
		t.Fatal(err)
	}
	if got := appendSampleMessage(nil); !bytes.Equal(got, want) {
		t.Errorf("encoded\n%x, want\n%x", got, want)
	}
}

func TestRoundTripDoesNotAllocate(t *testing.T) {
	buf := make([]byte, 0, 256)
	allocs := testing.AllocsPerRun(10, func() {
		h, body, rest, ok := CutMessage(appendSampleMessage(buf))
		if !ok || h != (Header{40, unix.NLM_F_REQUEST, 7}) || len(rest) != 0 {
			t.Fatalf("header %+v, %d bytes left, ok %v", h, len(rest), ok)
		}
		var v [7]AttrValue // Type 7 does not fit, and must be skipped.
		if !IndexAttrs(body, v[:]) || v[0] != nil || v[1].Uint8() != 0xab || string(v[2]) != "wrr\x00" ||
			v[3].Uint16() != 0x1234 || v[4].Uint32() != 0x01020304 || v[6].Port() != 8080 {
			t.Fatal("the values differ from those encoded")
		}
		if FindAttr(FindAttr(body, 7), 1) == nil || FindAttr(body, 8) != nil {
			t.Fatal("FindAttr confuses an empty attribute with a missing one")
		}
	})
	if allocs != 0 {
		t.Errorf("%v allocations, want 0", allocs)
	}
}

func TestTruncatedAttributeReadsAsZero(t *testing.T) {
	if AttrValue(nil).Uint8() != 0 || (AttrValue{1}).Uint16() != 0 || (AttrValue{1}).Port() != 0 || (AttrValue{1, 2, 3}).Uint32() != 0 {
		t.Error("a short value is not 0")
	}
}

// FuzzAttrs checks that any attribute that is accepted encodes to the bytes it came from,
// and that the three decoders agree.
func FuzzAttrs(f *testing.F) {
	sample := appendSampleAttrs(nil)
	f.Add(sample)
	f.Add(sample[:5])             // The padding is missing.
	f.Add(sample[:len(sample)-1]) // The last attribute is truncated.
	f.Add(append(AppendAttr(nil, 1), 0, 0))
	f.Add(make([]byte, 8)) // The length is less than that of a header.
	f.Fuzz(func(t *testing.T, attrs []byte) {
		var byType [16]AttrValue
		wellFormed := IndexAttrs(attrs, byType[:])
		seen := map[uint16]bool{}
		b := attrs
		for {
			typ, value, rest, ok := CutAttr(b)
			if !ok {
				break
			}
			size := unix.NLA_HDRLEN + len(value)
			again := AppendAttr(nil, typ|binary.NativeEndian.Uint16(b[2:])&attrTypeFlags, value...)
			if typ&attrTypeFlags != 0 || !bytes.Equal(again[:size], b[:size]) || len(rest) != max(0, len(b)-len(again)) {
				t.Fatalf("%x decodes as type %d, value %x, rest %x", b, typ, value, rest)
			}
			if !seen[typ] && !bytes.Equal(FindAttr(attrs, typ), value) || int(typ) < len(byType) && byType[typ] == nil {
				t.Fatalf("FindAttr or IndexAttrs misses type %d", typ)
			}
			seen[typ], b = true, rest
		}
		if wellFormed != (len(b) == 0) {
			t.Errorf("IndexAttrs reports %v with %d bytes left", wellFormed, len(b))
		}
	})
}

// FuzzCutMessage checks that any message that is accepted encodes to the bytes it came
// from, except for the port.
func FuzzCutMessage(f *testing.F) {
	two := appendSampleMessage(appendSampleMessage(nil))
	f.Add(two)
	f.Add(two[:20])
	f.Add(make([]byte, unix.NLMSG_HDRLEN))
	f.Add(bytes.Repeat([]byte{0xff}, unix.NLMSG_HDRLEN))
	f.Fuzz(func(t *testing.T, b []byte) {
		h, body, rest, ok := CutMessage(b)
		if !ok {
			return
		}
		again, start := BeginMessage(nil, h)
		again = EndMessage(append(again, body...), start)
		copy(again[12:unix.NLMSG_HDRLEN], b[12:])
		if !bytes.HasPrefix(b, again) || len(rest) != max(0, len(b)-align(len(again))) {
			t.Errorf("%x decodes as %+v, body %x, rest %x", b, h, body, rest)
		}
	})
}
