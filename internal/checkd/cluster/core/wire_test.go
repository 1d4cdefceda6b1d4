package core

import (
	"encoding/hex"
	"errors"
	"reflect"
	"strings"
	"testing"
	"time"

	"saru/health"
)

func (m *Message) encode() []byte {
	b := m.Header.Append(nil)
	for _, h := range m.Heartbeats {
		b = h.Append(b)
	}
	for _, r := range m.Records {
		b = r.Append(b)
	}
	for _, q := range m.Questions {
		b = q.AppendQuestion(b)
	}
	for _, a := range m.Answers {
		b = a.AppendAnswer(b)
	}
	for _, p := range m.Pulls {
		b = p.Append(b)
	}
	for _, r := range m.CountRequests {
		b = r.Append(b)
	}
	for _, n := range m.ConnCounts {
		b = n.Append(b)
	}
	for _, s := range m.LeavingServers {
		b = s.Append(b)
	}
	return b
}

var exampleMessage = Message{
	Header:     Header{Stamp{1, time.Second}, Stamp{2, 3 * time.Millisecond}},
	Heartbeats: []Heartbeat{{CannotReachServers: true, RunsAllChecks: true, Config: 4, PendingConfig: 5, Sums: [storePageCount]uint32{6}, Name: "d1"}},
	Records:    []RecordItem{{Key{1, [16]byte{0xaa}}, 2, 7, 8 * time.Millisecond, "\x01"}},
	Questions:  []Ballot{{[16]byte{0xbb}, 9, true, false}},
	Answers:    []Ballot{{[16]byte{0xcc}, 10, false, false}},
	Pulls:      []PullRequest{{31, [bucketsPerPage]uint32{11}}},

	CountRequests: []ConnCountRequestItem{{12, "s"}},
	ConnCounts:    []ConnCountItem{{12, 13, true}},

	LeavingServers: []LeavingServerItem{{"s", 14 * time.Millisecond, health.Tunneling, health.Tunnel{Type: "gue", Port: 15, Checksum: "csum"}}},
}

func TestMessageEncodesToGoldenBytes(t *testing.T) {
	zeros := func(n int) string { return strings.Repeat("00", n) }
	golden := strings.ReplaceAll("01 0000000000000001 00000000000003e8 0000000000000002 0000000000000003"+
		"01 0094 06 0000000000000004 0000000000000005 00000006"+zeros(124)+"02 6431"+
		"02 0024 01 aa"+zeros(15)+"02 0000000000000007 0000000000000008 01 01"+
		"03 0015 bb"+zeros(15)+"00000009 01"+
		"04 0015 cc"+zeros(15)+"0000000a 00"+
		"05 0101 1f 0000000b"+zeros(252)+
		"06 0006 0000000c 01 73"+
		"07 0009 0000000c 0000000d 01"+
		"08 0016 01 73 000000000000000e 02 03 677565 000f 04 6373756d", " ", "")
	if got := hex.EncodeToString(exampleMessage.encode()); got != golden {
		t.Errorf("got  %s\nwant %s", got, golden)
	}
	for name, c := range map[string]struct {
		hex  string
		want error
	}{
		"as it is":        {golden, nil},
		"an unknown item": {golden + "ff000100", nil},
		"a longer body":   {strings.Replace(golden, "080016", "080017", 1) + "00", nil},
		"cut":             {golden[:len(golden)-2], errMalformed},
		"no such page":    {strings.Replace(golden, "0501011f", "05010120", 1), errMalformed},
		"empty":           {"", errMalformed},
		"next version":    {"02" + golden[2:], errUnknownVersion},
	} {
		var m Message
		b, _ := hex.DecodeString(c.hex)
		if err := m.Parse(b); !errors.Is(err, c.want) || err == nil && !reflect.DeepEqual(m, exampleMessage) {
			t.Errorf("%s: %v, %+v", name, err, m)
		}
	}
}

func FuzzParseDatagram(f *testing.F) {
	f.Add(exampleMessage.encode())
	f.Fuzz(func(t *testing.T, datagram []byte) {
		var m, again Message
		if m.Parse(datagram) != nil {
			return
		}
		if err := again.Parse(m.encode()); err != nil || !reflect.DeepEqual(m, again) {
			t.Errorf("%+v became %+v: %v", m, again, err)
		}
	})
}
