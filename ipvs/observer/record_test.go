package observer

import (
	"bytes"
	"reflect"
	"strings"
	"testing"

	"github.com/cilium/ebpf/btf"

	"saru/ipvs/usersync"
)

func TestRecordLayoutMatchesC(t *testing.T) {
	types := loadSpec(t).Types
	var c *btf.Struct
	must(t, types.TypeByName("record", &c))
	if int(c.Size) != recordSize {
		t.Errorf("a record has %d bytes in C and %d in Go", c.Size, recordSize)
	}
	for _, m := range c.Members {
		f, ok := reflect.TypeFor[bpfRecord]().FieldByNameFunc(func(name string) bool {
			return strings.EqualFold(name, strings.ReplaceAll(m.Name, "_", ""))
		})
		if !ok || uint32(f.Offset) != m.Offset.Bytes() {
			t.Errorf("%s is at %d in C and at %d in Go", m.Name, m.Offset.Bytes(), f.Offset)
		}
	}
	var kinds *btf.Enum
	must(t, types.TypeByName("kind", &kinds))
	for _, k := range kinds.Values[1:] {
		if got := usersync.Kind(k.Value); !strings.EqualFold(got.String(), k.Name) {
			t.Errorf("%s in C is %v in Go", k.Name, got)
		}
	}
}

// fullRecord is a record with every optional part.
var fullRecord = bytes.Repeat([]byte{0xff}, recordSize+persistenceInfoSize)

func TestDecodingAllocatesNothing(t *testing.T) {
	d := decoder{kernelHZ: 250}
	if n := testing.AllocsPerRun(10, func() { d.decode(fullRecord) }); n != 0 {
		t.Errorf("%v allocations", n)
	}
}

func FuzzDecode(f *testing.F) {
	for _, n := range []int{0, recordSize - 1, recordSize, len(fullRecord) - 1, len(fullRecord)} {
		f.Add(fullRecord[:n:n])
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		r, size, err := (&decoder{kernelHZ: 100}).decode(b)
		if err == nil && (size < recordSize || size > len(b) || r.Timeout <= 0 || r.Remaining < 0) {
			t.Errorf("%d of %d bytes: %+v", size, len(b), r)
		}
	})
}
