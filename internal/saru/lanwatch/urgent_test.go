package lanwatch

import (
	"bytes"
	"encoding/binary"
	"testing"
)

func FuzzCutNumber(f *testing.F) {
	for _, size := range []int{0, 16, 23, 24, 25} {
		f.Add(bytes.Repeat([]byte{1}, size))
	}
	f.Fuzz(func(t *testing.T, m []byte) {
		reply, n := cutNumber(bytes.Clone(m))
		if len(m) == 24 {
			reply = binary.BigEndian.AppendUint64(reply, n)
		} else if n != 0 {
			t.Errorf("%x has the number %d", m, n)
		}
		if !bytes.Equal(reply, m) {
			t.Errorf("%x was read as %x", m, reply)
		}
	})
}
