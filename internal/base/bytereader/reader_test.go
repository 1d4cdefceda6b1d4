package bytereader

import (
	"bytes"
	"encoding/binary"
	"math"
	"testing"
)

var sample = []byte{1, 0, 2, 0, 0, 0, 3, 0, 0, 0, 0, 0, 0, 0, 4, 0xac, 0x02, 2, 'h', 'i'}

// readSample reads the fields of sample, and reports whether they have its values.
func readSample(r *Reader) bool {
	return r.Uint8() == 1 && r.Uint16() == 2 && r.Uint32() == 3 && r.Uint64() == 4 &&
		r.Uvarint(300) == 300 && string(r.LengthPrefixedBytes()) == "hi"
}

func TestFieldsAreReadWithoutAllocation(t *testing.T) {
	allocs := testing.AllocsPerRun(10, func() {
		if r := New(sample); !readSample(&r) || r.Failed() || r.Len() != 0 {
			t.Fatalf("wrong values, or failed (%v), or %d bytes left", r.Failed(), r.Len())
		}
	})
	if allocs != 0 {
		t.Errorf("%v allocations, want 0", allocs)
	}
}

func TestTruncatedMessageFails(t *testing.T) {
	for n := range len(sample) {
		if r := New(sample[:n]); readSample(&r) || !r.Failed() {
			t.Errorf("the first %d bytes were accepted", n)
		}
	}
}

func TestFailureIsPermanent(t *testing.T) {
	for name, fail := range map[string]func(*Reader){
		"Fail":               (*Reader).Fail,
		"Require":            func(r *Reader) { r.Require(false) },
		"past the end":       func(r *Reader) { r.Bytes(len(sample) + 1) },
		"negative length":    func(r *Reader) { r.Bytes(-1) },
		"varint above limit": func(r *Reader) { r.Uvarint(0) },
	} {
		r := New(sample)
		fail(&r)
		r.Require(true)
		if r.Uint8() != 0 || r.Uvarint(math.MaxUint64) != 0 || r.Bytes(1) != nil || !r.Failed() {
			t.Errorf("%s: the Reader goes on", name)
		}
	}
}

// FuzzReader reads a message with the methods that ops selects. Encoding the results
// again must give exactly the bytes that were consumed.
func FuzzReader(f *testing.F) {
	f.Add(sample, []byte{0, 1, 2, 3, 4, 5})
	f.Add(sample[:9], []byte{3, 3, 0})
	f.Add([]byte{0x81, 0}, []byte{4}) // This varint is longer than necessary.
	f.Add(bytes.Repeat([]byte{0xff}, 11), []byte{4})
	f.Fuzz(func(t *testing.T, message, ops []byte) {
		r := New(message)
		for _, op := range ops {
			before, hadFailed := r.Rest(), r.Failed()
			encoded := readAndEncode(&r, op)
			if r.Failed() {
				if len(bytes.Trim(encoded, "\x00")) > 0 {
					t.Fatalf("method %d failed, but returned %x", op, encoded)
				}
			} else if hadFailed || !bytes.Equal(append(encoded, r.Rest()...), before) {
				t.Fatalf("method %d read %x from %x, leaving %x", op, encoded, before, r.Rest())
			}
		}
	})
}

func readAndEncode(r *Reader, op byte) []byte {
	switch op % 6 {
	case 0:
		return []byte{r.Uint8()}
	case 1:
		return binary.BigEndian.AppendUint16(nil, r.Uint16())
	case 2:
		return binary.BigEndian.AppendUint32(nil, r.Uint32())
	case 3:
		return binary.BigEndian.AppendUint64(nil, r.Uint64())
	case 4:
		return binary.AppendUvarint(nil, r.Uvarint(math.MaxUint64))
	}
	b := r.LengthPrefixedBytes()
	return append([]byte{byte(len(b))}, b...)
}
