package queue

import (
	"bytes"
	"encoding/hex"
	"errors"
	"testing"

	"golang.org/x/sys/unix"
)

func unhex(t testing.TB, s string) []byte {
	t.Helper()
	b, err := hex.DecodeString(string(bytes.ReplaceAll([]byte(s), []byte(" "), nil)))
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// The expected bytes are those of a little-endian machine.
func TestRequestsMatchGoldenBytes(t *testing.T) {
	for _, c := range []struct {
		name string
		got  []byte
		want string
	}{
		{
			"accept one", appendVerdict(nil, msgVerdict, 0x5320, verdictAccept, 7),
			"20000000 0103 0100 00000000 00000000 00 00 5320  0c00 0200 00000001 00000007",
		},
		{
			"drop up to", appendVerdict(nil, msgVerdictBatch, 0x5320, verdictDrop, 0x01020304),
			"20000000 0303 0100 00000000 00000000 00 00 5320  0c00 0200 00000000 01020304",
		},
		{
			"bind", appendBindRequest(nil, 1, 5, 2048),
			"34000000 0203 0500 01000000 00000000 00 00 0005  0800 0100 01000000  0800 0300 00000800  0800 0400 00000005  0800 0500 00000004",
		},
		{
			"listen", appendListenRequest(nil, 2, 5, 2048),
			"20000000 0203 0500 02000000 00000000 00 00 0005  0900 0200 00000800 02 000000",
		},
	} {
		if want := unhex(t, c.want); !bytes.Equal(c.got, want) {
			t.Errorf("%s: % x, want % x", c.name, c.got, want)
		}
	}
}

func TestParseMessageReadsPacketsAndErrors(t *testing.T) {
	packet := "38000000 0003 0000 00000000 00000000 02 00 5320  0b00 0100 0000002a 0800 01 00  0800 0d00 000005dc  0800 0500 00000002  0700 0a00 450102 00"
	m, rest, err := parseMessage(unhex(t, packet+"ff"))
	if err != nil || m.id != 42 || m.totalLen != 1500 || !bytes.Equal(m.copiedBytes, []byte{0x45, 1, 2}) || m.isAck || len(rest) != 1 {
		t.Errorf("%+v, % x, %v", m, rest, err)
	}
	m, rest, err = parseMessage(unhex(t, "24000000 0200 0000 01000000 00000000 f0ffffff 34000000 0203 0500 01000000 00000000"))
	if err != nil || !m.isAck || m.sequence != 1 || !errors.Is(m.err, unix.EBUSY) || len(rest) != 0 {
		t.Errorf("%+v, % x, %v", m, rest, err)
	}
	for _, bad := range []string{
		"", "3c000000", "13000000 0003 0000 00000000 00000000 02 00 5320",
		// This packet has no ID.
		"14000000 0003 0000 00000000 00000000 02 00 5320",
		// This attribute is shorter than its header.
		"18000000 0003 0000 00000000 00000000 02 00 5320 0300 0100",
		// This attribute is longer than the message.
		"18000000 0003 0000 00000000 00000000 02 00 5320 0b00 0100",
		"14000000 0900 0000 00000000 00000000 02 00 5320",
	} {
		if m, _, err := parseMessage(unhex(t, bad)); err == nil {
			t.Errorf("%q: %+v", bad, m)
		}
	}
}

func FuzzParseMessage(f *testing.F) {
	f.Add(unhex(f, "24000000 0200 0000 01000000 00000000 f0ffffff 34000000 0203 0500 01000000 00000000"))
	f.Add(unhex(f, "2c000000 0003 0000 00000000 00000000 02 00 5320 0b00 0100 0000002a 0800 01 00 0700 0a00 450102 00"))
	f.Fuzz(func(t *testing.T, b []byte) {
		m, rest, err := parseMessage(b)
		if err == nil && (len(rest) >= len(b) || m.totalLen < len(m.copiedBytes)) {
			t.Errorf("%+v, %d of %d bytes left", m, len(rest), len(b))
		}
	})
}
